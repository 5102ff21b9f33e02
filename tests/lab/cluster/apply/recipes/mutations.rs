//! The files that differ from a recipe in one value.

use std::fmt;
use std::net::Ipv4Addr;

use toml::Value;

pub(super) struct Mutation {
    /// The keys and positions that lead to the value.
    path: Vec<String>,
    old: Value,
    new: Value,
    pub(super) file: String,
}

impl Mutation {
    pub(super) fn new_vip(&self) -> Option<Ipv4Addr> {
        (key(&self.path) == "addresses").then(|| address_of(&self.new))
    }

    /// Whether lvsd has a reason to refuse or revert this file even if the file is valid. With any other change, the servers of the recipe
    /// serve its client and pass its checks.
    pub(super) fn may_be_rejected(&self) -> bool {
        let path: Vec<_> = self.path.iter().map(String::as_str).collect();
        match path[..] {
            // Only `lvsd cluster` and restarts change this table.
            ["cluster", ..] => true,
            // With direct routing, the realservers lack the new address.
            ["vip", _, "addresses", _] => {
                address_of(&self.new) != address_of(&self.old) && self.file.contains("\"dr\"")
            }
            [_, _, "monitor", ..] => match key(&self.path) {
                "type" | "monitor" => self.new.as_str() != Some("tcp"),
                key => ["port", "name", "record", "sni", "contains", "user", "role"].contains(&key),
            },
            // Monitors use the first port.
            _ => matches!(
                path[..],
                [_, _, "interface" | "forward" | "source_nat" | "port"] | [_, _, "port", "0"]
            ),
        }
    }

    /// Whether the change may cost requests: the kernel refuses clients while it changes a scheduler, and a request can be on its way to a
    /// realserver that leaves the file.
    pub(super) fn may_interrupt(&self) -> bool {
        let path: Vec<_> = self.path.iter().map(String::as_str).collect();
        self.renames_vip() || matches!(path[..], [_, _, "scheduler"] | [_, _, "realservers", _, "address"])
    }

    /// A cluster places a renamed VIP anew, which can also end connections.
    pub(super) fn renames_vip(&self) -> bool {
        self.path[0] == "vip" && self.path[2..] == ["name"]
    }

    /// Whether the change replaces this protocol or port of a service.
    pub(super) fn withdraws(&self, protocol: &str, port: u16) -> bool {
        match self.path.get(2).map(String::as_str) {
            Some("port") => self.old.as_integer() == Some(port.into()),
            Some("protocol") => self.old.as_str() == Some(protocol),
            _ => false,
        }
    }
}

impl fmt::Display for Mutation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {}", self.path.join("."), self.new)
    }
}

/// Leaves out a prefix length.
pub(super) fn address_of(value: &Value) -> Ipv4Addr {
    value.as_str().unwrap().split('/').next().unwrap().parse().unwrap()
}

pub(super) fn mutations(file: &str) -> Vec<Mutation> {
    let recipe = Value::Table(file.parse().unwrap());
    let mut mutations = Vec::new();
    for (path, old) in leaves(&recipe, &[]) {
        for new in replacements(key(&path), old) {
            let mut changed = recipe.clone();
            let place = path.iter().fold(&mut changed, |value, step| match step.parse::<usize>() {
                Ok(position) => &mut value[position],
                Err(_) => &mut value[step.as_str()],
            });
            *place = new.clone();
            let file = toml::to_string(&changed).unwrap();
            mutations.push(Mutation { path: path.clone(), old: old.clone(), new, file });
        }
    }
    mutations
}

fn leaves<'a>(value: &'a Value, path: &[String]) -> Vec<(Vec<String>, &'a Value)> {
    let below = |step: String, child: &'a Value| leaves(child, &[path, &[step]].concat());
    match value {
        Value::Table(table) => table.iter().flat_map(|(key, child)| below(key.clone(), child)).collect(),
        Value::Array(array) => array
            .iter()
            .enumerate()
            .flat_map(|(position, child)| below(position.to_string(), child))
            .collect(),
        _ => vec![(path.to_vec(), value)],
    }
}

fn key(path: &[String]) -> &str {
    path.iter().rfind(|step| step.parse::<usize>().is_err()).unwrap()
}

fn replacements(key: &str, value: &Value) -> Vec<Value> {
    match value {
        Value::Boolean(flag) => vec![Value::Boolean(!flag)],
        Value::Integer(number) => vec![Value::Integer(number + 1)],
        _ => other_texts(key, value).into_iter().map(Value::String).filter(|new| new != value).collect(),
    }
}

/// A typing error, and other valid values. A misspelt name or address is itself valid.
fn other_texts(key: &str, value: &Value) -> Vec<String> {
    let text = value.as_str().unwrap();
    // No machine of a recipe has an address that is higher by 5 than another.
    let unused_address = || Ipv4Addr::from_bits(address_of(value).to_bits() + 5);
    let valid: &[&str] = match key {
        "address" | "links" => return vec![unused_address().to_string()],
        "addresses" => return vec![format!("{}/24", unused_address()), text.replace("/24", "/32")],
        "name" | "vip" | "pool" | "path" | "hello" | "sni" | "contains" | "unit" | "user" => &[],
        "interface" => &["eth1"],
        "forward" => &["dr", "nat", "tun"],
        "protocol" => &["sctp"],
        "scheduler" => &["sh"],
        "type" | "monitor" => &["tcp", "https"],
        "record" => &["MX"],
        "role" if text == "witness" => &["director"],
        "role" => &["replica"],
        "on_failure" => &["remove"],
        "interval" => &["20s"],
        "timeout" | "persistent" | "tcp_timeout" | "expire_quiesced_after" | "redundancy_timeout" => &["5s"],
        _ => panic!("add other valid values for `{key}`"),
    };
    let mut texts = vec![format!("{text}x")];
    texts.extend(valid.iter().map(ToString::to_string));
    texts
}
