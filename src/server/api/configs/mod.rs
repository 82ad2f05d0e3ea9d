//! APIs for dynamic configuration, log levels and client quotas.

pub mod alter_client_quotas;
pub mod alter_configs;
pub mod broker_loggers;
pub mod config_resource;
mod dead_letter_rights;
pub mod describe_client_quotas;
pub mod describe_configs;
pub mod incremental_alter_configs;
pub mod list_config_resources;
