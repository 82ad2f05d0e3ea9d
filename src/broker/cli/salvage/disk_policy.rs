//! The new topic has no retention limit. So a full disk would make room for it by deleting records of other topics.

use clap::Args;

use super::SalvageError;
use crate::client::admin::{self, BROKER_RESOURCE};
use crate::client::{Client, ClientError};
use crate::config::disk_full::{POLICY, limits_retention};

const BUDGET: &str = "ottla.disk.budget.bytes";

#[derive(Args, Debug)]
pub(super) struct DiskPolicy {
    /// Copy although the cluster may delete records of other topics to make room (ottla.disk.full.policy=delete).
    #[arg(long, requires = "to")]
    allow_deletion: bool,
}

/// What a broker's settings say of a full disk.
#[derive(Debug, PartialEq)]
enum WhenFull {
    Keeps,
    Deletes,
    /// The default depends on the version that has created the cluster, and no request tells that.
    Unset,
}

impl DiskPolicy {
    /// Asks every broker, because each deletes by its own settings.
    pub async fn check(&self, client: &Client) -> Result<(), SalvageError> {
        if self.allow_deletion {
            return Ok(());
        }

        let mut is_unset = false;
        for id in client.view().await?.nodes.keys() {
            match ask(client, *id).await {
                Ok(WhenFull::Keeps) => {}
                Ok(WhenFull::Unset) => is_unset = true,
                Ok(WhenFull::Deletes) => {
                    return Err(SalvageError::Refused(format!(
                        "if the copies fill its disk, broker {id} deletes records of other topics. Set {POLICY}=refuse for the brokers while the new topic exists, or use another cluster. If there is enough room, add --allow-deletion"
                    )));
                }
                Err(error) => {
                    return Err(SalvageError::Refused(format!(
                        "cannot ask broker {id} whether a full disk deletes records of other topics: {error}. That needs DescribeConfigs on the cluster. To copy without asking, add --allow-deletion"
                    )));
                }
            }
        }

        if is_unset {
            eprintln!(
                "ottla: {POLICY} is not set. If a version before 0.3.0 has created this cluster, a full disk deletes records of other topics"
            );
        }
        Ok(())
    }
}

async fn ask(client: &Client, id: i32) -> Result<WhenFull, ClientError> {
    let described = admin::describe_configs(client, BROKER_RESOURCE, &[id.to_string()], false).await?;
    let entries = described.iter().flatten().map(|entry| (entry.name.as_str(), entry.value.as_deref()));
    Ok(when_full(&Vec::from_iter(entries)))
}

fn when_full(settings: &[(&str, Option<&str>)]) -> WhenFull {
    let setting = |key: &str| settings.iter().find(|(name, _)| *name == key).map(|(_, value)| *value);
    // Kafka has no such key, and never deletes for a full disk.
    let Some(budget_bytes) = setting(BUDGET).flatten().and_then(|text| text.parse().ok()) else {
        return WhenFull::Keeps;
    };
    let has_budget = limits_retention(-1, budget_bytes);

    match setting(POLICY) {
        Some(Some("refuse")) => WhenFull::Keeps,
        Some(None) if !has_budget => WhenFull::Unset,
        // Versions before 0.3.0 lack the key, and always delete.
        _ => WhenFull::Deletes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_or_an_old_version_deletes_unless_the_policy_refuses() {
        let with = |budget, policy| when_full(&[(BUDGET, Some(budget)), (POLICY, policy)]);
        assert_eq!(with("-1", Some("delete")), WhenFull::Deletes);
        assert_eq!(with("67108864", None), WhenFull::Deletes);
        assert_eq!(with("67108864", Some("refuse")), WhenFull::Keeps);
        assert_eq!(with("-1", None), WhenFull::Unset);

        assert_eq!(when_full(&[(BUDGET, Some("-1"))]), WhenFull::Deletes);
        assert_eq!(when_full(&[]), WhenFull::Keeps);
    }
}
