//! `ottla adopt --check`: goes through a start without changing a file, and reports what people should know before.

use super::folder::{Folder, Phase, lock_all, phase, states};
use super::{AdoptError, Plan, Say, defaults, meeting, space, start};
use crate::config::BrokerConfig;
use crate::config::broker::broker_key;
use crate::config::key::Effect;

/// Tries what a node does with its configuration, and returns why it would not start.
pub type Rehearse = fn(config: &BrokerConfig, start: NextStart) -> Vec<String>;

#[derive(Clone, Copy)]
pub struct NextStart {
    /// Whether Kafka has run last in the folders.
    pub adopts: bool,
    /// A broker that runs in the folders may still have the ports.
    pub broker_runs: bool,
}

const TO_CHANGE: &str = "To change in the configuration:";

/// Returns what to tell people, and whether a start would work. Without `rehearse`, `config` is not the broker's whole
/// configuration, and what it lacks is only advice.
pub fn check(config: &BrokerConfig, rehearse: Option<Rehearse>, say: Say) -> Result<(Vec<String>, bool), AdoptError> {
    let folders = Folder::all(config);
    if matches!(phase(&states(&folders)?), Some(Phase::Finishing | Phase::Finished)) {
        return Ok((vec!["The adoption is finished. These folders are Ottla's.".to_owned()], true));
    }
    if !start::is_new(&folders)? {
        return check_adopted(config, &folders, rehearse);
    }

    let plan = Plan::new(config, &folders, say)?;
    if plan.obstacles.is_empty() {
        plan.inheritance()?;
    }
    let met = meeting::rehearse(config)?;
    let starting = met.as_ref().unwrap_or(config);
    let mut demands = plan.demands(starting);
    if let Some(rehearse) = rehearse {
        demands.extend(rehearse(starting, NextStart { adopts: true, broker_runs: lock_all(&folders).is_err() }));
    }

    let mut lines = vec![format!("{}.", plan.origin())];
    let forecasts = space::forecasts(plan.surveys.iter().map(|(_, survey)| survey));
    let of_demands =
        if rehearse.is_some() { TO_CHANGE } else { "Without Kafka's configuration (--config), a start is refused:" };
    add_section(&mut lines, "Taken over:", &plan.contents());
    add_section(&mut lines, "To know:", &plan.notes);
    add_section(&mut lines, "Defaults that differ:", &defaults::differences(config, &plan.metadata));
    add_section(&mut lines, "Settings with another effect, or none:", &idle_keys(config));
    add_section(&mut lines, "Disk space until `ottla adopt --finish`:", &forecasts);
    add_section(&mut lines, "In the way:", &plan.obstacles);
    add_section(&mut lines, of_demands, &demands);

    let works = plan.obstacles.is_empty() && (demands.is_empty() || rehearse.is_none());
    let verdict = match (works, rehearse) {
        (true, Some(_)) => "Ottla can adopt this. Stop Kafka, and start Ottla with the same configuration.",
        (true, None) => "Ottla can adopt this data. To check the configuration too, use --config.",
        (false, _) => "Ottla cannot adopt this yet.",
    };
    lines.push(format!("\n{verdict} Nothing was changed."));
    Ok((lines, works))
}

fn check_adopted(
    config: &BrokerConfig,
    folders: &[Folder],
    rehearse: Option<Rehearse>,
) -> Result<(Vec<String>, bool), AdoptError> {
    start::check_resumable(folders)?;
    let mut demands = Vec::new();
    if let Some(rehearse) = rehearse {
        demands.extend(states(folders)?.iter().find_map(|state| state.guards.missing_in(config)));
        demands.extend(rehearse(config, NextStart { adopts: false, broker_runs: lock_all(folders).is_err() }));
    }

    let mut lines = vec![
        format!("Ottla has adopted these folders. {}.", start::WAY_BACK),
        "`ottla adopt --back --check` lists what Kafka would get and lose.".to_owned(),
    ];
    add_section(&mut lines, TO_CHANGE, &demands);
    Ok((lines, demands.is_empty()))
}

fn add_section(lines: &mut Vec<String>, title: &str, entries: &[String]) {
    if !entries.is_empty() {
        lines.push(format!("\n{title}"));
        lines.extend(entries.iter().map(|entry| format!("- {entry}")));
    }
}

/// The notices of a start, and the keys that are worth none there.
fn idle_keys(config: &BrokerConfig) -> Vec<String> {
    let is_idle =
        |name: &&str| broker_key(name).is_some_and(|key| matches!(key.effect, Effect::Moot | Effect::Clustered));
    let idle: Vec<&str> = config.static_settings().iter().map(|(name, _)| name).filter(is_idle).collect();

    let mut lines = config.notices();
    if !idle.is_empty() {
        lines.push(format!("these have no effect in Ottla: {}", idle.join(", ")));
    }
    lines
}
