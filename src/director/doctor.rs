//! Provides what an examination of `lvsd doctor` needs in the kernel, and removes it afterwards.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::{Director, RequestError};
use crate::config::{Config, Name};
use crate::doctor::DoctorRun;
use crate::reconcile::Reconciler;
use crate::status::Diagnosis;
use crate::support::events::Cause;
use crate::support::threads;

type Reply = oneshot::Sender<Result<Diagnosis, RequestError>>;

/// An `lvsd doctor` examination that runs in a thread of its own.
pub(super) struct Running {
    result: oneshot::Receiver<Diagnosis>,
    reply: Reply,
    services: BTreeSet<Name>,
    /// The VIPs of this director at the start of the `lvsd doctor` examination. A VIP move invalidates the result.
    vips: BTreeSet<IpAddr>,
}

/// Waits for the end of an `lvsd doctor` examination, and forever without one. `None` if it has failed.
pub(super) async fn end(running: &mut Option<Running>) -> Option<Diagnosis> {
    match running {
        Some(running) => (&mut running.result).await.ok(),
        None => std::future::pending().await,
    }
}

impl Director {
    /// Starts an `lvsd doctor` examination of one service, or of all services if `service` is `None`.
    pub(super) async fn examine(&mut self, service: Option<String>, reply: Reply) {
        let all_names = self.config.services.iter().map(|service| &service.name);
        let is_wanted = |name: &&Name| service.as_ref().is_none_or(|wanted| wanted == name.as_str());
        let services: BTreeSet<Name> = all_names.clone().filter(is_wanted).cloned().collect();
        // Read the side effects first, because the examination itself sets further sysctls for a moment.
        let side_effects = self.reconciler.side_effects();
        let prepared = if self.examination.is_some() {
            Err(RequestError::Examination("another examination is running"))
        } else if services.is_empty()
            && let Some(name) = service
        {
            let present = all_names.map(ToString::to_string).collect();
            Err(RequestError::Unknown { what: "service", name, present })
        } else {
            self.set_examined(services.clone()).await
        };
        if let Err(refusal) = prepared {
            let _ = reply.send(Err(refusal));
            return;
        }

        self.publish_status().await;
        let examination = DoctorRun {
            side_effects,
            monitors: self.reconciler.path_monitors(&self.config),
            hops: self.reconciler.hops().clone(),
            routing_problems: self.reconciler.routing_problems().to_vec(),
            route_warnings: self.reconciler.route_warnings().clone(),
            host: self.reconciler.host(&self.config),
            kernel: Arc::clone(self.reconciler.observed()),
            status: self.status.latest(),
            examined: services.clone(),
            config: self.config.clone(),
        };

        let (sender, result) = oneshot::channel();
        // If the `doctor` thread cannot start, its result channel closes, which ends the examination.
        let _ = threads::spawn("doctor", move || {
            if let Some(diagnosis) = examination.run() {
                let _ = sender.send(diagnosis);
            }
        });
        let vips = local_vips(&self.config, &self.reconciler);
        self.examination = Some(Running { result, reply, services, vips });
    }

    pub(super) async fn finish_examination(&mut self, diagnosis: Option<Diagnosis>) {
        let Some(Running { reply, services, vips, .. }) = self.examination.take() else { return };
        let is_still_valid =
            *self.reconciler.examined() == services && local_vips(&self.config, &self.reconciler) == vips;
        let result = if is_still_valid {
            diagnosis.ok_or(RequestError::Examination("its thread has failed"))
        } else {
            Err(RequestError::Examination("the services have changed meanwhile, or a VIP has moved"))
        };
        self.update_examined().await;
        let _ = reply.send(result);
    }

    /// Outside of `lvsd doctor`, only the first checks of a change examine services. After a failure, the next call tries again.
    pub(super) async fn update_examined(&mut self) {
        let wanted = self.watches.examined();
        if self.examination.is_none() && *self.reconciler.examined() != wanted {
            match self.set_examined(wanted).await {
                // Update the via-VIP checks: this machine's addresses may have changed while `lvsd doctor` ran.
                Ok(()) => self.realservers.follow_paths(&self.config, &mut self.reconciler).await,
                Err(refusal) => tracing::debug!(%refusal, "the checks of an examination are updated later"),
            }
        }
    }

    /// Gives the kernel the IPVS services for probing all realservers of these services. The regular checks stay as they are.
    async fn set_examined(&mut self, services: BTreeSet<Name>) -> Result<(), RequestError> {
        if self.reconciler.awaits_rules() {
            return Err(RequestError::Examination("a reload waits for nft"));
        }
        let plan = self.plan(&self.config, services, super::Removal::Drain)?;
        self.reconciler.apply(plan.kernel, Cause::Operator).await?;
        Ok(())
    }
}

fn local_vips(config: &Config, reconciler: &Reconciler) -> BTreeSet<IpAddr> {
    config.vip_addresses().filter(|vip| reconciler.observed().owns(config, *vip)).collect()
}
