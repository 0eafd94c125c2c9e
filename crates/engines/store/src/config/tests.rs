//! Tests of both forms of the configs. None of them opens a store.

use std::collections::BTreeMap;

use super::*;

const CLASS: &str = "remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager";
const BACKEND: &str = "storage.backend.class=io.aiven.kafka.tieredstorage.storage";

/// Splits `name=value` pairs that are separated by spaces.
fn pairs(text: &str) -> BTreeMap<String, String> {
    let split = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    split.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Adds `remote.storage.` to each name.
fn own(configs: &str) -> String {
    configs.split_whitespace().map(|pair| format!(" remote.storage.{pair}")).collect()
}

/// Selects the plug-in with a backend, and adds `rsm.config.` to each name.
fn plugin(backend: &str, configs: &str) -> String {
    let backend = match backend {
        "s3" => "s3.S3Storage storage.s3.bucket.name=b",
        "gcs" => "gcs.GcsStorage storage.gcs.bucket.name=b",
        "azure" => "azure.AzureBlobStorage storage.azure.container.name=b",
        _ => "filesystem.FileSystemStorage",
    };
    let all = format!("{BACKEND}.{backend} {configs}");
    all.split_whitespace().fold(CLASS.to_owned(), |text, pair| format!("{text} rsm.config.{pair}"))
}

fn config(text: &str) -> StoreConfig {
    StoreConfig::from_properties(pairs(text)).unwrap().unwrap()
}

fn resolved(text: &str, variables: &str) -> Result<BTreeMap<String, String>, String> {
    let Location::Bucket(bucket) = config(text).location else { panic!("{text} is a directory") };
    bucket.resolve(&pairs(variables))
}

/// Checks the options of the client. An empty value stands for an option that is not set.
#[track_caller]
fn assert_options(text: &str, variables: &str, expected: &str) {
    let options = resolved(text, variables).unwrap();
    for (key, value) in pairs(expected) {
        assert_eq!(options.get(&key).cloned().unwrap_or_default(), value, "{key} of {text}");
    }
}

#[test]
fn properties_without_a_url_or_a_class_name_no_store() {
    for text in
        ["node.id=1", "remote.storage.url=", "rsm.config.storage.root=/x remote.storage.cache.bytes=1"]
    {
        assert!(StoreConfig::from_properties(&pairs(text)).unwrap().is_none(), "{text}");
    }
}

#[test]
fn url_gives_the_location_and_the_prefix() {
    for (url, shown, prefix) in [
        ("s3://bucket", "s3://bucket", ""),
        ("s3://bucket/", "s3://bucket", ""),
        ("S3://bucket/a/b~c", "s3://bucket/a/b~c", "a/b~c/"),
        ("gs://my.bucket/a/", "gs://my.bucket/a", "a/"),
        ("az://container/a", "az://container/a", "a/"),
        ("file:///var/my%20tier/", "file:///var/my tier", ""),
    ] {
        let config = config(&own(&format!("url={url}")));
        assert_eq!((&*config.to_string(), config.prefix(), config.chunk_bytes()), (shown, prefix, 4 << 20));
    }
}

#[test]
fn plugin_form_keeps_its_prefix_and_resolves_a_relative_root() {
    let configs = "storage.root=bucket key.prefix=tier chunk.size=65536 compression.enabled=true \
                   encryption.enabled=false fetch.chunk.cache.size=1 storage.aws.credentials.file=unread";
    let text = plugin("directory", configs).replace("rsm.config.", "p.");
    let config = config(&format!("{text} remote.log.storage.manager.impl.prefix=p."));
    let root = std::env::current_dir().unwrap().join("bucket");
    assert_eq!(config.to_string(), format!("file://{}/tier", root.display()));
    assert_eq!((config.prefix(), config.chunk_bytes()), ("tier", 65536));
    let unused: Vec<String> = pairs(&text).into_keys().filter(|name| !config.uses(name)).collect();
    assert_eq!(unused, ["p.fetch.chunk.cache.size", "p.storage.aws.credentials.file"]);
}

#[test]
fn plugin_configs_become_options_of_the_client() {
    for (backend, configs, expected) in [
        (
            "s3",
            "storage.s3.region=r storage.aws.access.key.id=i storage.aws.secret.access.key=s \
             storage.s3.endpoint.url=http://host:9000/ storage.aws.checksum.check.enabled=TRUE",
            "aws_bucket=b aws_region=r aws_access_key_id=i aws_secret_access_key=s aws_endpoint=http://host:9000 \
             allow_http=true aws_checksum_algorithm=sha256 allow_invalid_certificates=",
        ),
        (
            "s3",
            "storage.s3.endpoint.url=https://host storage.s3.path.style.access.enabled=false",
            "aws_endpoint=https://b.host aws_virtual_hosted_style_request=true allow_http=false",
        ),
        ("gcs", "storage.gcs.credentials.json={}", "google_bucket=b google_service_account_key={}"),
        (
            "azure",
            "storage.azure.connection.string=AccountName=a;AccountKey=a2V5==;EndpointSuffix=example",
            "azure_container_name=b azure_storage_account_name=a azure_storage_account_key=a2V5== \
             azure_storage_endpoint=https://a.blob.example",
        ),
        (
            "azure",
            "storage.azure.endpoint.url=https://host storage.azure.sas.token=sig=s",
            "azure_storage_sas_key=sig=s azure_storage_account_name=unnamed",
        ),
    ] {
        assert_options(&plugin(backend, configs), "", expected);
    }
}

#[test]
fn environment_supplies_only_what_the_configs_leave_open() {
    let variables = "AWS_ACCESS_KEY_ID=e AWS_SECRET_ACCESS_KEY=e AWS_SESSION_TOKEN=e AWS_REGION=e AWS_BUCKET=e \
                     AWS_ENDPOINT_URL=https://all AWS_ENDPOINT_URL_S3=https://s3 TIMEOUT=1s";
    assert_options(
        &own("url=s3://b"),
        variables,
        "aws_bucket=b aws_access_key_id=e aws_session_token=e aws_region=e aws_endpoint=https://s3 timeout= \
         aws_unsigned_payload=true",
    );
    assert_options(
        &own("url=s3://b endpoint=http://[::1]:1 option.access_key_id=c option.aws.secret.access.key=c \
              option.unsigned_payload=false"),
        variables,
        "aws_access_key_id=c aws_secret_access_key=c aws_session_token= aws_region=e aws_endpoint=http://[::1]:1 \
         aws_unsigned_payload=false",
    );
    let error = resolved(&own("url=s3://b"), "AWS_ACCESS_KEY_ID=e").unwrap_err();
    assert_eq!(error, "AWS_ACCESS_KEY_ID: needs a value for aws_secret_access_key too");
}

#[test]
fn provider_class_restricts_the_source_of_credentials() {
    let with = |provider: &str| {
        let class = format!("software.amazon.awssdk.auth.credentials.{provider}CredentialsProvider");
        plugin("s3", &format!("storage.aws.credentials.provider.class={class}"))
    };
    let variables =
        "AWS_ACCESS_KEY_ID=e AWS_SECRET_ACCESS_KEY=e AWS_ROLE_ARN=r AWS_WEB_IDENTITY_TOKEN_FILE=f";
    assert_options(&with("Default"), variables, "aws_access_key_id=e aws_role_arn=r");
    assert_options(&with("WebIdentityTokenFile"), variables, "aws_access_key_id= aws_role_arn=r");
    assert_options(&with("InstanceProfile"), variables, "aws_access_key_id= aws_role_arn=");
    assert!(resolved(&with("EnvironmentVariable"), "").unwrap_err().contains("AWS_ACCESS_KEY_ID"));
}

#[test]
fn error_names_the_config_and_the_cause_and_shows_no_value() {
    let s3 = |configs: &str| own(&format!("url=s3://b {configs}"));
    for (text, expected) in [
        (own("url=hunter"), "remote.storage.url: must be s3://"),
        (own("url=ftp://hunter"), "remote.storage.url: must be s3://"),
        (own("url=s3://id:hunter@b/p"), "remote.storage.url: must have no credentials"),
        (own("url=s3://id:hun/hunter@b/p"), "remote.storage.url: must have no credentials"),
        (own("url=az://b/p?sig=hunter"), "remote.storage.url: must have no credentials"),
        (own("url=s3:///hunter"), "remote.storage.url: needs a bucket name"),
        (own("url=s3://b//hunter"), "remote.storage.url: a key must"),
        (own("url=s3://b/../hunter"), "remote.storage.url: a key must"),
        (own("url=file://hunter/x"), "remote.storage.url: must be file:///"),
        (own("url=file:///x option.token=hunter"), "option.token: does not apply"),
        (own("endpoint=http://hunter"), "remote.storage.endpoint: needs remote.storage.url"),
        (s3("endpoint=hunter:9000"), "remote.storage.endpoint: must be https://"),
        (s3("endpoint=http://hunter:99999"), "remote.storage.endpoint: must be https://"),
        (s3("endpoint=http://id:hunter@host"), "remote.storage.endpoint: must have no credentials"),
        (s3("endpoint=http://a option.endpoint=http://hunter"), "option.endpoint: cannot be combined"),
        (s3("option.account_key=hunter"), "option.account_key: is not an option of S3"),
        (s3("option.secret_access_keyhunter="), "option.<key>: an unknown option"),
        (s3("option.secret_access_key="), "option.secret_access_key: has no value"),
        (
            s3("option.secret_access_key=hunter"),
            "option.secret_access_key: needs a value for aws_access_key_id",
        ),
        (s3("option.access_key_id=hunter\u{1}"), "option.access_key_id: must have only ASCII"),
        (s3("option.sse_kms_key_id=hunter"), "option.sse_kms_key_id: needs a value for aws_server_side"),
        (s3("option.bucket=hunter"), "option.bucket: the bucket is set by"),
        (s3("") + " rsm.config.key.prefix=hunter", "url: cannot be combined with rsm.config.key.prefix"),
        (plugin("s3", "") + &s3(""), "url: cannot be combined with remote.log.storage.manager.class.name"),
        ("remote.log.storage.manager.class.name=hunter".into(), "class.name: Java classes cannot be loaded"),
        (CLASS.into(), "rsm.config.storage.backend.class: must be set"),
        (plugin("s3", "storage.backend.class=hunter"), "backend.class: must be the plug-in's"),
        (plugin("directory", ""), "rsm.config.storage.root: must be set"),
        (plugin("s3", "segment.format=iceberg"), "rsm.config.segment.format: only the format kafka"),
        (plugin("s3", "encryption.enabled=True"), "rsm.config.encryption.enabled: the plug-in's encryption"),
        (plugin("s3", "encryption.enabled=hunter"), "rsm.config.encryption.enabled: must be true or false"),
        (plugin("s3", "chunk.size=0"), "rsm.config.chunk.size: must be a number"),
        (plugin("s3", "key.prefix=/hunter"), "rsm.config.key.prefix: a key must"),
        (plugin("s3", "storage.aws.access.key.id=hunter"), "access.key.id: needs a value"),
        (plugin("s3", "storage.aws.access.key.id="), "access.key.id: has no value"),
        (plugin("s3", "storage.aws.credentials.provider.class=hunter"), "provider.class: Java classes"),
        (plugin("s3", "storage.aws.credentials.file=hunter"), "credentials.file: a reloaded file"),
        (plugin("s3", "storage.s3.sse.kms.key.id=hunter"), "sse.kms.key.id: is not supported"),
        (plugin("gcs", "storage.proxy.host=hunter"), "proxy.host: is not supported"),
        (
            plugin("gcs", "storage.gcs.credentials.json=hunter storage.gcs.credentials.path=x"),
            "cannot be combined",
        ),
        (plugin("azure", "storage.azure.connection.string=hunter"), "connection.string: has a field"),
        (plugin("azure", "storage.azure.connection.string=AccountName=hunter"), "string: needs AccountKey"),
    ] {
        let error = StoreConfig::from_properties(pairs(&text)).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter"), "{text}: {error}");
    }
}

#[test]
fn debug_and_display_show_only_the_location() {
    let config = config(&own("url=s3://b/p option.access_key_id=hunter option.secret_access_key=hunter"));
    assert_eq!(format!("{config} {config:?}"), "s3://b/p StoreConfig(s3://b/p)");
}
