//! What the suites need from outside, fetched once into `target/e2e` and kept: Apache Kafka's jars, compiled
//! Java classes, a Python environment, a Go binary, Node packages.
//!
//! Each artifact is a directory named after a hash of its inputs, with a marker once it is complete, so an
//! interrupted run starts over. A missing tool or registry is an error which names it: nothing is skipped.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, Result, bail, ensure};

use crate::tier::{self, Need};

/// Builds the clients that compile librdkafka ahead of the tests that use them.
/// If a build fails, those tests repeat it and report the error.
pub fn prepare() {
    // Lowers the priority of this thread and its children only, so that running tests come first.
    let _ = rustix::process::setpriority_process(None, 10);
    let _ = rust_client();
    let _ = node_rdkafka_client();
}

/// Where this crate's sources are.
pub fn crate_dir() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// The workspace's target directory.
pub fn target_dir() -> PathBuf {
    match std::env::var_os("CARGO_TARGET_DIR") {
        Some(dir) => PathBuf::from(dir),
        None => crate_dir().join("../../../target"),
    }
}

/// The binary under test: `OTTLA_BIN`, else the newer of target/release/ottla and target/debug/ottla.
pub fn ottla_binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("OTTLA_BIN") {
        let path = PathBuf::from(path);
        ensure!(path.is_file(), "OTTLA_BIN is {}, which is not a file", path.display());
        return Ok(path);
    }
    ["release/ottla", "debug/ottla"]
        .iter()
        .map(|name| target_dir().join(name))
        .filter_map(|path| Some((fs::metadata(&path).ok()?.modified().ok()?, path)))
        .max()
        .map(|(_, path)| path)
        .context(
            "no ottla binary in target/release or target/debug; run `cargo build --release` or set OTTLA_BIN",
        )
}

/// Returns `OTTLA_GSSAPI_BIN`, or else builds Ottla with the feature `gssapi`. The build has its own target directory,
/// so that it does not replace the binary under test.
pub fn gssapi_binary() -> Result<PathBuf> {
    tier::require(Need::Kerberos)?;
    if let Some(path) = std::env::var_os("OTTLA_GSSAPI_BIN") {
        return Ok(path.into());
    }
    let build = target_dir().join("e2e/gssapi-build");
    let arguments = "build --locked -q --package ottla-cli --features gssapi --target-dir".split(' ');
    run(Command::new("cargo").current_dir(crate_dir()).args(arguments).arg(&build))?;
    Ok(build.join("debug/ottla"))
}

/// Returns `OTTLA_0_3_BIN`, or else builds release 0.3.0 from the repository's history.
pub fn release_0_3_binary() -> Result<PathBuf> {
    release_binary("43a12a8", "OTTLA_0_3_BIN")
}

/// Returns `OTTLA_0_4_BIN`, or else builds release 0.4.0 from the repository's history.
pub fn release_0_4_binary() -> Result<PathBuf> {
    release_binary("79aac3f", "OTTLA_0_4_BIN")
}

/// Returns `OTTLA_0_5_BIN`, or else builds release 0.5.0 from the repository's history.
pub fn release_0_5_binary() -> Result<PathBuf> {
    release_binary("d916f37", "OTTLA_0_5_BIN")
}

fn release_binary(commit: &str, variable: &str) -> Result<PathBuf> {
    tier::require(Need::EarlierRelease)?;
    if let Some(path) = std::env::var_os(variable).map(PathBuf::from) {
        ensure!(path.is_file(), "{variable} is {}, which is not a file", path.display());
        return Ok(path.canonicalize()?);
    }
    let dir = made(&format!("ottla-{commit}"), &[], |dir| {
        let (source, archive) = (dir.join("source"), dir.join("source.tar"));
        let mut git = Command::new("git");
        git.current_dir(crate_dir().join("../../..")).args(["archive", "--prefix=source/", "--output"]);
        run(git.arg(&archive).arg(commit))
            .context("export a release; in a shallow clone, run `git fetch --unshallow`")?;
        run(Command::new("tar").current_dir(dir).arg("-xf").arg(&archive))?;
        let arguments = "build --locked -q --package ottla-cli --target-dir target".split(' ');
        run(Command::new("cargo").current_dir(&source).args(arguments))?;
        fs::rename(source.join("target/debug/ottla"), dir.join("ottla")).context("keep the binary")?;
        fs::remove_file(archive).and_then(|()| fs::remove_dir_all(source)).context("remove the build")
    })?;
    Ok(dir.join("ottla"))
}

/// Returns `OTTLA_PACKAGES`, or else a directory that `cargo xtask dist` has filled during this run.
pub fn packages() -> Result<PathBuf> {
    static BUILT: OnceLock<Result<(), String>> = OnceLock::new();
    tier::require(Need::Packages)?;
    if let Some(path) = std::env::var_os("OTTLA_PACKAGES") {
        return Ok(std::path::absolute(path)?);
    }
    let directory = std::path::absolute(target_dir().join("e2e/packages"))?;
    let mut dist = Command::new("cargo");
    dist.current_dir(crate_dir()).args(["xtask", "dist", "--no-pgo", "--output"]).arg(&directory);
    let built = BUILT.get_or_init(|| run(&mut dist).map_err(|error| format!("{error:#}")));
    built.clone().map(|()| directory).map_err(anyhow::Error::msg)
}

/// Returns a class path with the jars of the reference broker (`broker`, 4.4.0) or of Apache's tools (`tools`, 4.3.1).
pub fn jars(profile: &str) -> Result<String> {
    maven_jars("apache/pom.xml", profile)
}

/// Returns a class path with kafka-clients and the API of Kafka Streams.
pub fn client_api_jars() -> Result<String> {
    maven_jars("clients/transactions/pom.xml", "client-apis")
}

/// Returns a class path that runs Kafka Streams (`streams`, 4.4.0) or Kafka Connect (`connect`, 4.3.1).
pub fn framework_jars(profile: &str) -> Result<String> {
    tier::require(Need::Frameworks)?;
    maven_jars("clients/transactions/pom.xml", profile)
}

/// Returns a class path with Apache ZooKeeper 3.9.5, server and client.
pub fn zookeeper_jars() -> Result<String> {
    maven_jars("apache/zookeeper/pom.xml", "zookeeper")
}

/// Returns a class path that runs MirrorMaker 2 of Apache Kafka 4.3.1.
pub fn mirror_maker_jars() -> Result<String> {
    maven_jars("apache/mirror-maker/pom.xml", "mirror-maker")
}

fn maven_jars(pom: &str, profile: &str) -> Result<String> {
    let pom = crate_dir().join(pom);
    let dir = made(profile, &[&pom], |dir| {
        run(Command::new("mvn")
            .args(["-q", "-B", "-f"])
            .arg(&pom)
            .args(["-P", profile])
            .args(["dependency:copy-dependencies", &format!("-DoutputDirectory={}", dir.display())]))
    })?;
    Ok(format!("{}/*", dir.display()))
}

/// Returns the classes of `clients/java`, compiled against the reference broker's jars.
pub fn java_classes() -> Result<PathBuf> {
    compile_java("java", &jars("broker")?, &["-nowarn"])
}

/// Returns the classes of `clients/transactions`. Any lint warning fails their compilation.
pub fn transactional_classes() -> Result<PathBuf> {
    compile_java("transactions", &client_api_jars()?, &["-Xlint:all", "-Werror"])
}

/// Returns the classes of `clients/groups`. Any lint warning fails their compilation.
pub fn group_classes() -> Result<PathBuf> {
    compile_java("groups", &client_api_jars()?, &["-Xlint:all", "-Werror"])
}

/// Returns the classes of `clients/balancer`. Any lint warning fails their compilation.
pub fn balancer_classes() -> Result<PathBuf> {
    compile_java("balancer", &client_api_jars()?, &["-Xlint:all", "-Werror"])
}

/// Returns the classes of `clients/security`. Any lint warning fails their compilation.
pub fn security_classes() -> Result<PathBuf> {
    compile_java("security", &jars("broker")?, &["-Xlint:all", "-Werror"])
}

/// Returns the class path for the programs of `clients/telemetry`. Any lint warning fails their compilation.
pub fn telemetry_programs() -> Result<String> {
    let jars = jars("broker")?;
    Ok(format!("{}:{jars}", compile_java("telemetry", &jars, &["-Xlint:all", "-Werror"])?.display()))
}

/// Returns the class path for the program of `clients/avro`, with Apache Avro 1.12.1.
pub fn avro_reference() -> Result<String> {
    let jars = maven_jars("clients/avro/pom.xml", "avro-jars")?;
    let classes = compile_java("avro", &jars, &["-Xlint:all", "-Werror"])?;
    Ok(format!("{}:{jars}", classes.display()))
}

/// Compiles the Java files in the directory of `clients` with this name.
fn compile_java(name: &str, class_path: &str, options: &[&str]) -> Result<PathBuf> {
    let sources = sorted(&crate_dir().join("clients").join(name), "java")?;
    made(name, &sources.iter().map(PathBuf::as_path).collect::<Vec<_>>(), |dir| {
        run(Command::new("javac").args(options).args(["-cp", class_path, "-d"]).arg(dir).args(&sources))
    })
}

/// The interpreter of a Python environment with the pinned clients.
pub fn python() -> Result<PathBuf> {
    Ok(python_programs("python", "clients/python/requirements.txt")?.join("python"))
}

/// Returns the interpreter of a Python environment with Confluent's serializers.
pub fn registry_python() -> Result<PathBuf> {
    Ok(python_programs("registry-python", "clients/registry/requirements.txt")?.join("python"))
}

/// Returns the interpreter of a Python environment for `clients/pauses`.
pub fn pauses_python() -> Result<PathBuf> {
    Ok(python_programs("pauses-python", "clients/pauses/requirements.txt")?.join("python"))
}

/// Returns a directory with `kubernetes-validate`, and with a `python` that has PyYAML.
pub fn kubernetes_validate() -> Result<PathBuf> {
    tier::require(Need::Packages)?;
    python_programs("kubernetes-validate", "testdata/packages/requirements.txt")
}

/// Returns the program that checks a wheel as PyPI does.
pub fn twine() -> Result<PathBuf> {
    Ok(python_programs("twine", "testdata/twine/requirements.txt")?.join("twine"))
}

/// Returns the class path and the Python interpreter for the programs of `clients/recipes`.
pub fn zookeeper_clients() -> Result<(String, PathBuf)> {
    let jars = maven_jars("clients/recipes/pom.xml", "curator")?;
    let classes = compile_java("recipes", &jars, &["-Xlint:all", "-Werror"])?;
    let python = python_programs("kazoo", "clients/recipes/requirements.txt")?.join("python");
    Ok((format!("{}:{jars}", classes.display()), python))
}

/// Returns a directory whose `python` has PyIceberg, DuckDB and PySpark, and the class path of Iceberg for Spark.
pub fn iceberg_readers() -> Result<(PathBuf, String)> {
    tier::require(Need::Iceberg)?;
    let programs = python_programs("iceberg-python", "clients/iceberg/requirements.txt")?;
    Ok((programs, maven_jars("clients/iceberg/pom.xml", "iceberg-spark")?))
}

/// Returns the home of Debian's Java 17. Spark 4.1, the latest release that Iceberg supports, does not run on Java 25.
pub fn spark_java_home() -> Result<PathBuf> {
    let homes = ["amd64", "arm64"].map(|it| PathBuf::from(format!("/usr/lib/jvm/java-17-openjdk-{it}")));
    let home = homes.into_iter().find(|home| home.join("bin/java").is_file());
    home.context("Spark needs Java 17; install openjdk-17-jre-headless")
}

/// Returns the class path for `RestCatalog`, which serves Apache Iceberg's own implementation.
pub fn iceberg_catalog() -> Result<String> {
    tier::require(Need::Iceberg)?;
    let jars = maven_jars("clients/iceberg/pom.xml", "iceberg-catalog")?;
    Ok(format!("{}:{jars}", compile_java("iceberg", &jars, &["-Xlint:all", "-Werror"])?.display()))
}

/// Returns the class path of Kafka Connect 4.3.1 with Apache Iceberg's sink, and a converter for Avro.
pub fn iceberg_sink() -> Result<String> {
    let jars = maven_jars("clients/iceberg-sink/pom.xml", "iceberg-sink-jars")?;
    Ok(format!("{}:{jars}", compile_java("iceberg-sink", &jars, &["-Xlint:all,-path", "-Werror"])?.display()))
}

/// Returns the directory with the programs of a Python environment.
fn python_programs(name: &str, requirements: &str) -> Result<PathBuf> {
    let requirements = crate_dir().join(requirements);
    let dir = made(name, &[&requirements], |dir| {
        run(Command::new("python3").args(["-m", "venv"]).arg(dir))?;
        run(Command::new(dir.join("bin/python"))
            .args(["-m", "pip", "install", "-q", "-r"])
            .arg(&requirements))
    })?;
    Ok(dir.join("bin"))
}

/// The Go client, compiled.
pub fn go_client() -> Result<PathBuf> {
    go_program("go", ".")
}

/// Returns the Go client of the security tests, compiled.
pub fn go_login_client() -> Result<PathBuf> {
    go_program("go-login", "./login")
}

/// Returns the group member on franz-go, compiled.
pub fn go_group_member() -> Result<PathBuf> {
    go_program("go-member", "./member")
}

/// Returns the registry client on franz-go, compiled.
pub fn go_registry_client() -> Result<PathBuf> {
    go_program("go-registry", "./registry")
}

/// Returns the program that prints a topic's records with franz-go, compiled.
pub fn go_reader() -> Result<PathBuf> {
    go_program("go-reader", "./reader")
}

/// Returns the program of `clients/pauses`, compiled. As a module of its own, it adds no download to the others.
pub fn pauses_go() -> Result<PathBuf> {
    go_program_of("clients/pauses", "go-pauses", ".")
}

fn go_program(name: &str, package: &str) -> Result<PathBuf> {
    go_program_of("clients/go", name, package)
}

fn go_program_of(module: &str, name: &str, package: &str) -> Result<PathBuf> {
    let source = crate_dir().join(module);
    let mut inputs = sorted(&source.join(package), "go")?;
    inputs.extend([source.join("go.mod"), source.join("go.sum")]);
    let dir = made(name, &inputs.iter().map(PathBuf::as_path).collect::<Vec<_>>(), |dir| {
        run(Command::new("go")
            .current_dir(&source)
            .args(["build", "-o"])
            .arg(dir.join("client"))
            .arg(package))
    })?;
    Ok(dir.join("client"))
}

/// Returns a directory with the KafkaJS client and its packages.
pub fn kafkajs_client() -> Result<PathBuf> {
    // Without install scripts, npm does not compile the librdkafka of the other client in that project.
    node_project("kafkajs", "clients/node", &["client.js", "member.js", "reader.js"], &["--ignore-scripts"])
}

/// Returns a directory with the node-rdkafka client and its packages.
pub fn node_rdkafka_client() -> Result<PathBuf> {
    tier::require(Need::LibrdkafkaBuild)?;
    node_project("node-rdkafka", "clients/node", &["rdkafka.js"], &[])
}

/// Returns a directory with the JavaScript clients of the schema registry and their packages.
pub fn registry_node() -> Result<PathBuf> {
    let programs = ["program.js", "confluent.js", "kafkajs.js", "tsconfig.json"];
    node_project("registry-node", "clients/registry", &programs, &["--ignore-scripts"])
}

/// Returns a copy of a Node project with its packages installed.
fn node_project(name: &str, source: &str, programs: &[&str], npm_options: &[&str]) -> Result<PathBuf> {
    let source = crate_dir().join(source);
    let names = ["package.json", "package-lock.json"].iter().chain(programs);
    let inputs: Vec<PathBuf> = names.map(|name| source.join(name)).collect();
    made(name, &inputs.iter().map(PathBuf::as_path).collect::<Vec<_>>(), |dir| {
        for input in &inputs {
            fs::copy(input, dir.join(input.file_name().context("name a Node input")?))?;
        }
        let mut npm = Command::new("npm");
        npm.current_dir(dir).args(["ci", "--no-audit", "--no-fund", "--loglevel=error"]).args(npm_options);
        // Without local headers, npm downloads them. Those in /usr may belong to another version of node.
        let node = Command::new("node").args(["--print", "process.execPath"]).output().context("run node")?;
        let node = PathBuf::from(String::from_utf8_lossy(&node.stdout).trim_end());
        if let Some(prefix) = node.ancestors().nth(2).filter(|it| it.join("include/node/node.h").is_file()) {
            npm.env("npm_config_nodedir", prefix);
        }
        run(&mut npm)
    })
}

/// The Rust client on rdkafka, a package of its own because librdkafka takes minutes to compile.
pub fn rust_client() -> Result<PathBuf> {
    tier::require(Need::LibrdkafkaBuild)?;
    let source = crate_dir().join("clients/rust");
    let inputs = [source.join("Cargo.toml"), source.join("Cargo.lock"), source.join("src/main.rs")];
    let dir = made("rust", &inputs.each_ref().map(PathBuf::as_path), |dir| {
        let build = target_dir().join("e2e/rust-build");
        run(Command::new("cargo")
            .current_dir(&source)
            .args(["build", "--locked", "-q", "--target-dir"])
            .arg(&build))?;
        fs::copy(build.join("debug/ottla-e2e-rdkafka"), dir.join("client"))
            .context("keep the Rust client")?;
        Ok(())
    })?;
    Ok(dir.join("client"))
}

/// Files of one extension in a directory, in order of name.
pub fn sorted(dir: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("list {}", dir.display()))? {
        let path = entry?.path();
        if path.extension().is_some_and(|e| e == extension) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// The JUnit wrapper of `testing/java` and its tests, compiled, with the jars they need.
pub fn junit_wrapper() -> Result<PathBuf> {
    let source = crate_dir().join("../../../testing/java");
    let inputs = [
        "pom.xml",
        "src/main/java/ottla/testing/OttlaBroker.java",
        "src/test/java/ottla/testing/OttlaBrokerTest.java",
    ]
    .map(|name| source.join(name));
    made("junit", &inputs.each_ref().map(PathBuf::as_path), |dir| {
        run(Command::new("mvn")
            .args(["-q", "-B", "-f"])
            .arg(&inputs[0])
            .args(["dependency:copy-dependencies", &format!("-DoutputDirectory={}", dir.display())]))?;
        let jars = format!("{}/*", dir.display());
        run(Command::new("javac").args(["-nowarn", "-cp", &jars, "-d"]).arg(dir).args(&inputs[1..]))
    })
}

/// The Node wrapper of `testing/node` and its tests, with the packages they need.
pub fn node_wrapper() -> Result<PathBuf> {
    node_project("node-wrapper", "../../../testing/node", &["index.js", "index.test.js"], &[])
}

/// The directory that `make` has filled, now or in an earlier run with the same `inputs`.
pub fn made(name: &str, inputs: &[&Path], make: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let mut hash = DefaultHasher::new();
    for input in inputs {
        fs::read(input).with_context(|| format!("read {}", input.display()))?.hash(&mut hash);
    }
    let home = target_dir().join("e2e");
    fs::create_dir_all(&home).with_context(|| format!("create {}", home.display()))?;
    let home = home.canonicalize().context("resolve the target directory")?;
    let dir = home.join(format!("{name}-{:016x}", hash.finish()));
    // Another thread or process may be making the same artifact.
    let lock =
        fs::File::create(home.join(format!("{name}.lock"))).and_then(|file| file.lock().map(|()| file));
    let _lock = lock.with_context(|| format!("lock the artifact `{name}`"))?;
    let complete = dir.join(".complete");
    if complete.is_file() {
        return Ok(dir);
    }
    // A marker and not a rename: a Python environment cannot be moved.
    if dir.exists() {
        fs::remove_dir_all(&dir).with_context(|| format!("clear {}", dir.display()))?;
    }
    fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
    let begun = std::time::Instant::now();
    make(&dir).with_context(|| format!("make the artifact `{name}`"))?;
    fs::write(&complete, b"").with_context(|| format!("mark {}", dir.display()))?;
    eprintln!("e2e: made {name} in {:.1} s", begun.elapsed().as_secs_f64());
    Ok(dir)
}

/// Runs a command that builds an artifact, and shows its output only if it fails.
pub fn run(command: &mut Command) -> Result<()> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = match command.output() {
        Ok(output) => output,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            bail!("`{name}` is not installed; docs/testing.md lists what the black-box tests need")
        }
        Err(error) => return Err(error).with_context(|| format!("run {name}")),
    };
    ensure!(
        output.status.success(),
        "{name} failed ({}):\n{}{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}
