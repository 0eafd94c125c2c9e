//! The wheel and the npm packages: each installs offline into an empty project, and runs its wrapper's tests there.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Context, Result, anyhow, ensure};
use ottla_e2e::tier::{self, Need};
use ottla_e2e::{artifacts, process};
use rustix::process::Signal;

use super::{LIMIT, home};
use crate::transactions::observer::eventually;

/// Packages the binary under test into a directory, and returns that.
fn package(name: &str) -> Result<PathBuf> {
    let (directory, mut dist) = (artifacts::target_dir().join("e2e").join(name), process::bound("cargo"));
    let _ = fs::remove_dir_all(&directory);
    dist.current_dir(artifacts::crate_dir())
        .args(["xtask", "dist", "wheel", "npm", "--output"])
        .arg(&directory);
    artifacts::run(dist.arg("--binary").arg(artifacts::ottla_binary()?.canonicalize()?))?;
    Ok(directory.canonicalize()?)
}

fn packages() -> Result<&'static Path> {
    static BUILT: OnceLock<Result<PathBuf>> = OnceLock::new();
    tier::require(Need::Packages)?;
    BUILT.get_or_init(|| package("wrapper-packages")).as_deref().map_err(|error| anyhow!("{error:#}"))
}

/// Runs a script in a project that knows no `ottla`, and checks its output.
fn run(project: &Path, script: &str, expected: &str) -> Result<()> {
    let mut shell = process::bound("bash");
    shell.args(["-ec", &format!("if command -v ottla; then exit 1; fi\n{script}")]).current_dir(project);
    shell.env_remove("OTTLA_BIN").env("PACKAGES", packages()?).env("WRAPPERS", home(""));
    let output = process::output(shell, LIMIT)?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(
        output.status.success() && text.contains(expected),
        "{script}\nended with {}:\n{text}",
        output.status
    );
    Ok(())
}

pub fn reproducible() -> Result<()> {
    let sums = |directory: &Path| fs::read_to_string(directory.join("SHA256SUMS")).context("read SHA256SUMS");
    let (first, second) = (sums(packages()?)?, sums(&package("wrapper-packages-again")?)?);
    ensure!(first == second && first.lines().count() == 4, "{first}\n{second}");
    run(packages()?, "sha256sum --check --strict SHA256SUMS", ".whl: OK")
}

pub fn wheel() -> Result<()> {
    packages()?;
    let (project, python) = (tempfile::tempdir()?, artifacts::python()?);
    let run = |script: &str, expected| run(project.path(), script, expected);
    run(&format!("{} check --strict $PACKAGES/*.whl", artifacts::twine()?.display()), "PASSED")?;
    run("python3 -m venv env; env/bin/pip install --no-index $PACKAGES/*.whl; env/bin/ottla -V", "\nottla ")?;
    for module in ["ottla", "ottla_testing"] {
        let without_pytest =
            format!("import {module}\nwith {module}.Broker() as it: print(it.bootstrap_servers)");
        run(&format!("env/bin/python -c '{without_pytest}'"), "127.0.0.1:")?;
    }
    run("env/bin/python -m ottla topics --help", "Usage: ottla topics")?;
    run("env/bin/python -m ottla --no-such-option || echo code $?", "code 2")?;
    // The client's native module needs the version of Python that has installed it. The test that is left out needs a
    // machine without any binary.
    let tests = format!(
        "{0} -m venv --clear env; env/bin/pip install --no-index $PACKAGES/*.whl
         export PYTHONPATH=$({0} -c 'import site; print(site.getsitepackages()[0])')
         cp $WRAPPERS/python/test_ottla.py .; env/bin/python -m pytest -q -k 'not missing_program'",
        python.display()
    );
    run(&tests, "4 passed")
}

pub fn npm() -> Result<()> {
    packages()?;
    let tests = format!(
        "sed 's|./index.js|ottla|' $WRAPPERS/node/index.test.js > index.test.js; node_modules/.bin/ottla -V
         NODE_PATH={}/node_modules node --test-reporter=tap --test-name-pattern '^(records|a broker)' index.test.js",
        artifacts::node_wrapper()?.display()
    );
    let install = |files: &str| {
        let project = tempfile::tempdir()?;
        run(
            project.path(),
            &format!("echo {{}} > package.json; npm install --offline --cache cache {files}"),
            "added",
        )?;
        anyhow::Ok(project)
    };
    run(install("$PACKAGES/*.tgz")?.path(), &tests, "# pass 4")?;

    let project = install("$PACKAGES/npm/*.tgz")?;
    let platforms =
        r#"node -p 'Object.keys(require("./node_modules/ottla/package.json").optionalDependencies).join()'"#;
    run(project.path(), platforms, "@ottla/linux-arm64,@ottla/linux-x64")?;
    run(project.path(), &tests, "# pass 4")?;
    run(project.path(), "node_modules/.bin/ottla --no-such-option || echo code $?", "code 2")?;
    let mut launcher = process::bound("node_modules/.bin/ottla");
    launcher.args("dev --ephemeral --port 0 --ready-file ready".split(' ')).current_dir(project.path());
    let mut launcher = process::spawn_logged(launcher, &project.path().join("log"))?;
    let address = eventually(|| Ok(fs::read_to_string(project.path().join("ready"))?))?;
    process::signal(launcher.id(), Signal::TERM)?;
    let status = process::wait(&mut launcher, LIMIT)?;
    ensure!(status.is_some_and(|it| it.success()), "the launcher ended with {status:?}");
    ensure!(TcpStream::connect(address.trim()).is_err(), "the node has outlived its launcher");

    let start = "rm -r node_modules/@ottla; node -e 'require(\"ottla\").startBroker()' || node_modules/.bin/ottla || true";
    run(project.path(), &format!("({start}) 2>&1 | grep -c 'linux-.*--omit=optional.*OTTLA_BIN'"), "2")
}
