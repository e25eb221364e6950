//! The users of another store. Their passwords and rules do not move, so the operator defines them in the cluster.

use raftmap_client::Client;
use raftmap_proto::v1::SettingsRequest;

/// A sentence about those of `names` that the cluster is not known to have.
pub(super) async fn missing(client: &Client, names: Vec<String>) -> Option<String> {
    if names.is_empty() {
        return None;
    }
    let request = SettingsRequest { users: names.clone(), ..SettingsRequest::default() };
    let (names, doubt) = match client.cluster_settings(request).await {
        Ok(settings) => (settings.missing_users, String::new()),
        Err(error) => (names, format!(" (the cluster did not say which it has: {})", error.cause())),
    };
    let names = names.iter().map(|name| name.escape_debug().to_string()).collect::<Vec<_>>();
    (!names.is_empty()).then(|| {
        format!(
            "users are not imported: define {} with their permissions in the cluster (docs/access.md){doubt}",
            names.join(", ")
        )
    })
}
