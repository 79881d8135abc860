//! The S3 credentials: the variables that `object_store` knows, and those of the AWS tools that it does not.
//!
//! As in those tools, a variable wins over the profile that `AWS_PROFILE` names, or else over `[default]`.
//! The [options](crate::url) of a URL and the profile that they name win over both, since the variables are
//! those of all buckets.

use std::collections::BTreeMap;
use std::{fs, io};

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::{Certificate, ClientOptions};

use crate::connect::variable;
use crate::url::{Options, endpoint_of};
use crate::{Error, Result};

/// The settings of a profile, by name.
type Profile = BTreeMap<String, String>;

/// Settings by which a profile gets its keys from a program or a service.
const INDIRECT: [&str; 5] = [
    "role_arn",
    "sso_session",
    "sso_start_url",
    "login_session",
    "credential_process",
];

/// The parts of AWS credentials, each with its name in a profile.
const KEY_PARTS: [(Key, &str); 3] = [
    (Key::AccessKeyId, "aws_access_key_id"),
    (Key::SecretAccessKey, "aws_secret_access_key"),
    (Key::Token, "aws_session_token"),
];

pub(super) fn builder(options: &Options) -> Result<AmazonS3Builder> {
    let (own, shared) = match (&options.profile, variable("AWS_PROFILE")) {
        (Some(name), _) => (read_own_profile(name)?, Profile::new()),
        (None, Some(name)) => (Profile::new(), read_profile(&name, Some("AWS_PROFILE"))?),
        (None, None) => (Profile::new(), read_profile("default", None)?),
    };
    let setting = |name: &str| {
        let of_process = || variable(&format!("AWS_{}", name.to_uppercase()));
        (own.get(name).cloned())
            .or_else(of_process)
            .or(shared.get(name).cloned())
    };
    let mut builder = AmazonS3Builder::new();
    if let Some(path) = setting("ca_bundle") {
        builder = builder.with_client_options(trusting(&path)?);
    }
    // A bucket with Object Lock refuses an upload without a checksum.
    if !setting("request_checksum_calculation")
        .is_some_and(|when| when.eq_ignore_ascii_case("when_required"))
    {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    // Read the variables by hand. Options read by `AmazonS3Builder::from_env` would be overwritten when the
    // CA bundle is set later.
    for (name, value) in std::env::vars_os() {
        let name = name.to_str().filter(|name| name.starts_with("AWS_"));
        let key = name.and_then(|name| name.to_lowercase().parse().ok());
        // If the URL names an AWS profile, ignore the environment's session token: it is for other keys.
        let key =
            key.filter(|key| own.is_empty() || !matches!(key, Key::Token | Key::SkipSignature));
        if let Some((key, value)) = key.zip(value.to_str().filter(|value| !value.is_empty())) {
            builder = builder.with_config(key, value);
        }
    }
    let builder = with_profile(with_own(builder, options, &own)?, &shared)?;
    // An explicit `http://` endpoint allows connections without TLS.
    let endpoints = [Key::Endpoint, Key::S3Endpoint].map(|key| builder.get_config_value(&key));
    Ok(
        match endpoints
            .iter()
            .flatten()
            .any(|url| url.starts_with("http://"))
        {
            true => builder.with_allow_http(true),
            false => builder,
        },
    )
}

/// Applies a URL's options and the AWS profile that they name, overriding the environment variables.
fn with_own(
    mut builder: AmazonS3Builder,
    options: &Options,
    own: &Profile,
) -> Result<AmazonS3Builder> {
    for (key, name) in KEY_PARTS {
        if let Some(value) = own.get(name) {
            builder = builder.with_config(key, value);
        }
    }
    if let Some(region) = options.region.as_ref().or(own.get("region")) {
        builder = builder.with_region(region);
    }
    if let Some(endpoint) = options.endpoint.as_ref().or(own.get("endpoint_url")) {
        builder = builder
            .with_config(Key::S3Endpoint, endpoint_of(endpoint)?)
            .with_virtual_hosted_style_request(false);
    }
    Ok(builder)
}

/// Fills in the settings that the environment variables have left unset from `profile`.
fn with_profile(mut builder: AmazonS3Builder, profile: &Profile) -> Result<AmazonS3Builder> {
    let mut wanted = vec![(Key::Region, "region"), (Key::Endpoint, "endpoint_url")];
    let has_account = [Key::AccessKeyId, Key::WebIdentityTokenFile]
        .iter()
        .any(|key| builder.get_config_value(key).is_some());
    if !has_account && builder.get_config_value(&Key::SkipSignature).as_deref() != Some("true") {
        if let Some(setting) = INDIRECT.iter().find(|name| profile.contains_key(**name)) {
            return Err(Error::new(format!(
                "the AWS profile gets its keys by {setting}, which kvorum does not support. Set \
                 the variables that 'aws configure export-credentials --format env' prints"
            )));
        }
        wanted.extend(KEY_PARTS);
    }
    for (key, name) in wanted {
        if let (None, Some(value)) = (builder.get_config_value(&key), profile.get(name)) {
            builder = builder.with_config(key, value);
        }
    }
    Ok(builder)
}

fn trusting(path: &str) -> Result<ClientOptions> {
    let wrong = |why: &dyn std::fmt::Display| {
        Error::new(format!("cannot use {path} (AWS_CA_BUNDLE): {why}"))
    };
    let text = fs::read(path).map_err(|error| wrong(&error))?;
    let authorities = Certificate::from_pem_bundle(&text).map_err(|error| wrong(&error))?;
    if authorities.is_empty() {
        return Err(wrong(&"it holds no certificate in PEM"));
    }
    Ok(authorities
        .into_iter()
        .fold(ClientOptions::new(), ClientOptions::with_root_certificate))
}

/// Reads the AWS profile that a URL names. It must have credentials of its own, since those in the
/// environment are meant for another bucket.
fn read_own_profile(name: &str) -> Result<Profile> {
    let mut profile = read_profile(name, Some("the URL's option"))?;
    profile.retain(|_, value| !value.is_empty());
    match KEY_PARTS[..2]
        .iter()
        .find(|(_, part)| !profile.contains_key(*part))
    {
        None => Ok(profile),
        Some((_, part)) => Err(Error::new(format!(
            "the profile {name} has no {part}, and kvorum supports no SSO, role or credential_process in a \
             profile. Add the key, or name only region and endpoint in the URL to use the process's key"
        ))),
    }
}

/// Reads a profile. It must exist if something has named it, and is otherwise empty if it does not.
fn read_profile(name: &str, named_by: Option<&str>) -> Result<Profile> {
    let home = variable("HOME").unwrap_or_default();
    let paths = [
        ("AWS_CONFIG_FILE", "config"),
        ("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
    ]
    .map(|(named, file)| variable(named).unwrap_or_else(|| format!("{home}/.aws/{file}")));
    let mut profile = None;
    for path in &paths {
        match fs::read_to_string(path) {
            Ok(text) => add_section(&text, name, &mut profile),
            // A service may run with the `HOME` of another user, whose files it cannot read.
            Err(error) if error.kind() == io::ErrorKind::NotFound || named_by.is_none() => {}
            Err(error) => {
                return Err(Error::new(format!(
                    "cannot read {path} for the profile {name}: {error}"
                )));
            }
        }
    }
    let places = paths.join(" or ");
    match (profile, named_by) {
        (None, Some(named_by)) => Err(Error::new(format!(
            "the profile {name} ({named_by}) is not in {places}"
        ))),
        (profile, _) => Ok(profile.unwrap_or_default()),
    }
}

/// Adds to `profile` the settings of the section `[NAME]` or `[profile NAME]` of an AWS config file.
fn add_section(text: &str, name: &str, profile: &mut Option<Profile>) {
    let mut section = None;
    for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
        if let Some((title, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let title = title
                .trim()
                .trim_start_matches("profile ")
                .trim_matches([' ', '"', '\'']);
            section = if title == name {
                Some(profile.get_or_insert_default())
            } else {
                None
            };
        } else if let Some((section, (setting, value))) = section.as_mut().zip(line.split_once('='))
        {
            // Comment lines need no handling: they become settings that nothing reads.
            section.insert(setting.trim().to_lowercase(), value.trim().to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(builder: AmazonS3Builder, name: &str) -> Result<String> {
        let mut profile = None;
        for text in [
            "\u{feff}[profile shop]\r\nregion = north\r\n# region = old\r\n[profile sso]\r\nsso_session = a",
            "[default]\nregion=south\n[ shop ] ; ours\nAWS_ACCESS_KEY_ID=id\naws_session_token = a=\n",
        ] {
            add_section(text, name, &mut profile);
        }
        let builder = with_profile(builder, &profile.expect("a profile"))?;
        let values =
            [Key::Region, Key::AccessKeyId, Key::Token].map(|key| builder.get_config_value(&key));
        Ok(values.map(Option::unwrap_or_default).join(","))
    }

    #[test]
    fn a_profile_gives_what_the_variables_do_not() {
        let (empty, with_key) = (
            AmazonS3Builder::new,
            AmazonS3Builder::new().with_access_key_id("own"),
        );
        assert_eq!(account(empty(), "shop").expect("keys"), "north,id,a=");
        assert_eq!(account(with_key, "shop").expect("keys"), "north,own,");
        for (key, value) in [
            (Key::WebIdentityTokenFile, "token"),
            (Key::SkipSignature, "true"),
        ] {
            let other = || empty().with_config(key, value);
            assert_eq!(account(other(), "shop").expect("a region"), "north,,");
            assert_eq!(account(other(), "sso").expect("no need of keys"), ",,");
        }
        let refusal = account(empty(), "sso").expect_err("no keys");
        assert!(refusal.0.contains("export-credentials"), "{refusal}");
    }
}
