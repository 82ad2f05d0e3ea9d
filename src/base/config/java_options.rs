//! Java's system properties, which `KAFKA_OPTS` sets with `-DNAME=VALUE`. Some name files for logins.

use std::path::PathBuf;

/// The name under which TLS asks a configuration for all options.
pub const ALL: &str = "KAFKA_OPTS";

/// The variables whose options reach Kafka's Java, in the order in which it reads them.
pub const VARIABLES: &[&str] = &[
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];

/// The options of all [`VARIABLES`] in one text.
pub fn gather<T: AsRef<str>>(variable: impl Fn(&str) -> Option<T>) -> String {
    VARIABLES.iter().filter_map(|name| Some(variable(name)?.as_ref().to_owned())).collect::<Vec<_>>().join(" ")
}

/// The file with login modules, in the JAAS form.
pub const JAAS_FILE: &str = "java.security.auth.login.config";

/// Kerberos' own configuration.
pub const KRB5_CONF: &str = "java.security.krb5.conf";

/// Counts instead of `default_realm` in that file.
pub const KRB5_REALM: &str = "java.security.krb5.realm";

/// The last value counts.
pub fn property<'a>(options: &'a str, name: &str) -> Option<&'a str> {
    let values = options.split_whitespace().filter_map(|option| option.strip_prefix("-D")?.split_once('='));
    let value = values.filter(|(own, _)| *own == name).map(|(_, value)| value).next_back()?;
    // Java replaces the system's file of login modules only if there are two equals signs. Ottla reads no other anyway.
    Some(value.trim_start_matches('=').trim_matches(['"', '\''])).filter(|value| !value.is_empty())
}

/// The path in [`JAAS_FILE`]. Java also takes it as a `file:` URL, and with `${NAME}` in it.
pub fn jaas_file(options: &str) -> Option<PathBuf> {
    let named = property(options, JAAS_FILE)?;
    // If a property is missing, the file is not found, and that error shows the name.
    let named = expanded(named, |name| system_property(options, name)).unwrap_or_else(|| named.to_owned());
    let Some(url) = named.strip_prefix("file:") else { return Some(named.into()) };
    let path = url.strip_prefix("//localhost").or_else(|| url.strip_prefix("//")).unwrap_or(url);
    // In a path, these are not the signs that they are in a form.
    let path = path.replace('+', "%2B").replace('&', "%26").replace('=', "%3D");
    form_urlencoded::parse(path.as_bytes()).next().map(|(path, _)| path.into_owned().into())
}

/// A property exactly as it was given, or one that Java sets itself.
pub fn system_property(options: &str, name: &str) -> Option<String> {
    let given = options.split_whitespace().rev().find_map(|option| {
        let (own, value) = option.strip_prefix("-D")?.split_once('=')?;
        (own == name).then(|| value.to_owned())
    });
    given.or_else(|| match name {
        "user.home" => std::env::var("HOME").ok(),
        "user.name" => std::env::var("USER").ok(),
        "user.dir" => std::env::current_dir().ok()?.into_os_string().into_string().ok(),
        "java.io.tmpdir" => Some("/tmp".to_owned()),
        "file.separator" => Some("/".to_owned()),
        _ => None,
    })
}

/// Replaces `${NAME}` by a system property and `${/}` by a slash, as Java does. `None` if a property is not set.
pub fn expanded(text: &str, property: impl Fn(&str) -> Option<String>) -> Option<String> {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        let Some((name, behind)) = after.split_once('}') else { break };
        out.push_str(before);
        out.push_str(&if name == "/" { name.to_owned() } else { property(name)? });
        rest = behind;
    }
    Some(out + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_of_a_property_counts() {
        let options = "-Xmx1g -Djava.security.krb5.conf=/a -Dx=y -Djava.security.krb5.conf=\"/b\" -Dz -Dq=";
        assert_eq!(property(options, KRB5_CONF), Some("/b"));
        assert_eq!(property("-Djava.security.auth.login.config==/jaas", JAAS_FILE), Some("/jaas"));
        assert_eq!((property(options, "z"), property(options, "q")), (None, None));
    }

    #[test]
    fn the_jaas_file_may_be_a_url_and_use_properties() {
        for (named, path) in [
            ("/etc/a%20b.conf", "/etc/a%20b.conf"),
            ("file:/etc/a%20b+c=d&e.conf", "/etc/a b+c=d&e.conf"),
            ("=file:///etc/jaas.conf", "/etc/jaas.conf"),
            ("file://localhost/etc/jaas.conf", "/etc/jaas.conf"),
            ("file:jaas.conf", "jaas.conf"),
            ("${base}${/}jaas.conf", "/opt/jaas.conf"),
            ("${missing}/jaas.conf", "${missing}/jaas.conf"),
        ] {
            assert_eq!(jaas_file(&format!("-Dbase=/opt -D{JAAS_FILE}={named}")), Some(path.into()), "{named}");
        }
    }

    #[test]
    fn a_password_in_a_property_keeps_all_its_signs() {
        assert_eq!(system_property("-Dp=old -Dp==a'b=", "p").as_deref(), Some("=a'b="));
    }
}
