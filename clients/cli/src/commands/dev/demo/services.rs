//! Simulates service instances, some of which cannot be picked. An instance that is removed registers again.

use std::time::Duration;

use coracle_client::api::{ServiceSpec, Status};
use coracle_client::{Coracle, Error, Instance, Registration, Service};
use tokio::time::sleep;

use self::Condition::{Critical, Draining, Ejected, Passing, Warning};
use super::{TTL, cycle, repeat, retry, run_all};

/// How long a drain or an ejection lasts.
const OUT_OF_SERVICE: Duration = Duration::from_mins(15);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Passing,
    Warning,
    Critical,
    Draining,
    /// The instance considers itself healthy, but its callers report errors.
    Ejected,
}

struct Deployment {
    service: &'static str,
    subnet: u8,
    version: &'static str,
    /// The condition and the weight of each instance.
    instances: &'static [(Condition, u16)],
}

const DEPLOYMENTS: &[Deployment] = &[
    Deployment {
        service: "checkout",
        subnet: 4,
        version: "2.13.4",
        instances: &[
            (Passing, 100),
            (Passing, 100),
            (Passing, 50),
            (Critical, 100),
            (Ejected, 100),
            (Draining, 100),
        ],
    },
    Deployment { service: "payments", subnet: 5, version: "4.0.0", instances: &[(Passing, 100); 2] },
    Deployment {
        service: "search",
        subnet: 6,
        version: "1.8.1",
        instances: &[(Passing, 100), (Passing, 100), (Warning, 100)],
    },
];

pub async fn run(client: &Coracle) {
    run_all(DEPLOYMENTS.iter().map(|deployment| deployment.run(client.service(deployment.service)))).await;
}

impl Deployment {
    async fn run(&self, service: Service) {
        let mut config = ServiceSpec::default();
        config.eject_for = Some(OUT_OF_SERVICE.into());
        retry(self.service, async || service.set_config(&config).await.map(drop)).await;
        let service = &service;
        let instances = (0..self.instances.len()).map(|index| {
            repeat(self.service, Duration::from_secs(5), async move || {
                self.run_instance(service, index).await
            })
        });
        run_all(instances).await;
    }

    /// Returns when the instance has been drained or removed.
    async fn run_instance(&self, service: &Service, index: usize) -> Result<(), Error> {
        let (condition, weight) = self.instances[index];
        let instance = Instance::new(format!("10.0.{}.{}", self.subnet, 21 + index), 8080)
            .id(format!("{}-{}", self.service, index + 1))
            .zone(cycle(&["eu-west-a", "eu-west-b", "eu-west-c"], index))
            .version(self.version)
            .weight(weight)
            .ttl(TTL)
            .status(match condition {
                Warning => Status::Warning,
                Critical => Status::Critical,
                Passing | Draining | Ejected => Status::Passing,
            });

        let registration = service.register(instance).await?;
        if condition == Draining {
            service.drain_instance(registration.id(), OUT_OF_SERVICE).await?;
        }

        tokio::select! {
            _ = registration.ended() => Ok(()),
            result = keep_ejected(service, &registration), if condition == Ejected => result,
        }
    }
}

async fn keep_ejected(service: &Service, registration: &Registration) -> Result<(), Error> {
    loop {
        let is_ejected = service.report_instance(registration.id(), false).await?.ejected_until.is_some();
        sleep(Duration::from_secs(if is_ejected { 30 } else { 1 })).await;
    }
}
