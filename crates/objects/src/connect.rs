//! The client of an object store, with the account that the environment names.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3ConfigKey;
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::http::HttpBuilder;
use object_store::local::LocalFileSystem;
use object_store::{BackoffConfig, ClientConfigKey, ClientOptions, ObjectStore, RetryConfig};

use crate::url::Options;
use crate::{Error, Result, aws};

/// The time for which a request is retried after transient failures.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The longest pause between two tries.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Creates the client for the store at `root`. Credentials, region and the like come from the options, or
/// else from the environment variables that the store's own tools use. `timeout` is the request timeout,
/// unless the environment sets another.
pub(super) fn connect(
    root: &str,
    options: &Options,
    timeout: Duration,
) -> Result<Arc<dyn ObjectStore>> {
    build(root, options, timeout).map_err(|error| Error::new(format!("{root}: {error}")))
}

fn build(
    root: &str,
    options: &Options,
    time_limit: Duration,
) -> Result<Arc<dyn ObjectStore>, Box<dyn std::error::Error>> {
    // Make `ring` the TLS crypto provider, as everywhere in kvorum. A repeated call fails harmlessly.
    #[expect(
        deprecated,
        reason = "it knows no post-quantum exchange; what does takes a C compiler and minutes"
    )]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let retry = RetryConfig {
        retry_timeout: TIMEOUT,
        // Only the timeout should end the retries. The default of ten retries would last just seconds.
        max_retries: 1000,
        backoff: BackoffConfig {
            max_backoff: PAUSE_MAX,
            base: 3.0,
            ..BackoffConfig::default()
        },
    };
    let scheme = root.split("://").next().unwrap_or_default();
    let limit = |name: &str| variable(name).unwrap_or_else(|| format!("{}s", time_limit.as_secs()));
    let timeout = ClientConfigKey::Timeout;
    Ok(match scheme {
        "s3" => {
            let builder = aws::builder(options)?
                .with_config(AmazonS3ConfigKey::Client(timeout), limit("AWS_TIMEOUT"))
                .with_url(root);
            Arc::new(builder.with_retry(retry).build()?)
        }
        "gs" => {
            let builder = GoogleCloudStorageBuilder::from_env()
                .with_config(GoogleConfigKey::Client(timeout), limit("GOOGLE_TIMEOUT"))
                .with_url(root);
            Arc::new(builder.with_retry(retry).build()?)
        }
        "az" => {
            let builder = azure()
                .with_config(AzureConfigKey::Client(timeout), limit("AZURE_TIMEOUT"))
                .with_url(root);
            Arc::new(builder.with_retry(retry).build()?)
        }
        "file" => Arc::new(LocalFileSystem::new()),
        _ => {
            let options = ClientOptions::new()
                .with_timeout(time_limit)
                .with_allow_http(scheme == "http");
            let builder = HttpBuilder::new()
                .with_url(root)
                .with_client_options(options);
            // Keep the default of few retries for `http(s)://` URLs: a failure is usually a typo in the URL.
            let retry = RetryConfig {
                retry_timeout: TIMEOUT,
                ..RetryConfig::default()
            };
            Arc::new(builder.with_retry(retry).build()?)
        }
    })
}

pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns an Azure client builder that is configured from the environment. The variables of the
/// `object_store` crate take precedence over those of Azure's command-line tool.
fn azure() -> MicrosoftAzureBuilder {
    let connection = variable("AZURE_STORAGE_CONNECTION_STRING").unwrap_or_default();
    let part = |wanted: &str| {
        let mut parts = connection
            .split(';')
            .filter_map(|part| part.trim().split_once('='));
        parts
            .find(|(name, _)| name.eq_ignore_ascii_case(wanted))
            .map(|(_, value)| value.to_owned())
    };
    let either = |name: &str, alone: &str| {
        if connection.is_empty() {
            variable(alone)
        } else {
            part(name)
        }
    };
    let endpoint = part("BlobEndpoint").or_else(|| {
        let scheme = part("DefaultEndpointsProtocol").unwrap_or_else(|| "https".to_owned());
        Some(format!(
            "{scheme}://{}.blob.{}",
            part("AccountName")?,
            part("EndpointSuffix")?
        ))
    });
    // A connection string with a shared access signature names the account only in its endpoint's host.
    let account = either("AccountName", "AZURE_STORAGE_ACCOUNT").or_else(|| {
        let (_, host) = endpoint.as_ref()?.split_once("://")?;
        host.split('.').next().map(str::to_owned)
    });
    let mut builder = MicrosoftAzureBuilder::from_env();
    for (key, value) in [
        (AzureConfigKey::AccountName, account),
        (
            AzureConfigKey::AccessKey,
            either("AccountKey", "AZURE_STORAGE_KEY"),
        ),
        (AzureConfigKey::SasKey, part("SharedAccessSignature")),
        (AzureConfigKey::Endpoint, endpoint),
    ] {
        if let (Some(value), None) = (value, builder.get_config_value(&key)) {
            builder = builder.with_config(key, value);
        }
    }
    match builder.get_config_value(&AzureConfigKey::Endpoint) {
        Some(endpoint) if endpoint.starts_with("http://") => builder.with_allow_http(true),
        _ => builder,
    }
}
