//! What every request has, whatever its API: its connection, its caller's rights and quotas, and the way of its response.

pub mod access;
pub mod activity;
pub mod advertised;
pub mod audit;
pub mod authorized_operations;
pub mod body;
pub mod client_software;
pub mod connections;
pub mod context;
pub mod decision;
pub(super) mod early_nodes;
pub mod error_code;
pub mod error_tally;
pub mod fetch_session;
pub mod group_strings;
pub mod login;
pub mod meant_topics;
pub mod needs;
pub mod old_clients;
pub mod passed_on;
pub mod producer_churn;
pub mod quotas;
pub mod repeats;
pub mod reply;
pub mod request_metrics;
pub mod writes;
