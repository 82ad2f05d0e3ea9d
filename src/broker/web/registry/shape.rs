//! A version in a response.

use std::sync::Arc;

use super::call::Call;
use crate::registry::content::SchemaJson;
use crate::registry::error::Result;
use crate::registry::ids::check_not_replaced;
use crate::registry::state::Version;
use crate::registry::subject;
use crate::schema::Format;

/// With the text as it is stored.
pub fn plain(call: &Call, version: &Version) -> SchemaJson {
    let content = &version.schema.content;
    let mut shown = SchemaJson {
        subject: Some(version.subject.to_string()),
        version: Some(version.number),
        id: Some(version.id),
        guid: call.takes_guid.then_some(version.schema.guid),
        ..SchemaJson::of(content)
    };
    if call.takes_new_fields {
        shown.schema_type = Some(content.format.name().to_owned());
        shown.ts = Some(version.timestamp_ms);
        shown.deleted = Some(version.is_deleted);
    }
    if call.parameter("referenceFormat") == Some("qualified") {
        shown.references.iter_mut().for_each(|to| to.subject = subject::beside(&version.subject, &to.subject));
    }
    shown
}

/// With the text that the parameter `format` asks for.
pub async fn formatted(call: &Arc<Call>, version: Version) -> Result<SchemaJson> {
    check_not_replaced(&call.registry().used_ids(), &version)?;

    let mut shown = plain(call, &version);
    if let (Format::Avro, Some(format @ "resolved"))
    | (Format::Protobuf, Some(format @ ("serialized" | "ignore_extensions"))) =
        (version.schema.content.format, call.parameter("format"))
    {
        let format = format.to_owned();
        let text = call.work(move |call, rules| {
            call.check_references(rules.state, &version)?;
            Ok(rules.parser.stored(rules.state, &version)?.formatted(&format)?)
        });
        shown.schema = Some(text.await?);
    }
    Ok(shown)
}
