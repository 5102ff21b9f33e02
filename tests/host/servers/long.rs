//! Compares monitors with the servers' own clients. Only `./scripts/test --long` runs these tests.

mod databases;
mod web;
