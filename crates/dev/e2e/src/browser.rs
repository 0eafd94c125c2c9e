//! Headless Chromium, driven through the WebDriver protocol. It resolves no host name, so it reaches only loopback.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::eventually_within;
use crate::node::free_ports;
use crate::tier::{self, Need};
use crate::{artifacts, process};

/// WebDriver's codes for keys.
pub const ENTER: &str = "\u{e007}";
pub const TAB: &str = "\u{e004}";

const TIMEOUT: Duration = Duration::from_secs(180);
/// The name of an element's id in WebDriver's JSON.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

pub struct Browser {
    driver: Child,
    agent: ureq::Agent,
    /// The URL of the WebDriver session.
    session: String,
    downloads: TempDir,
}

/// Repeats an attempt until it succeeds, and returns its last error after a timeout.
pub fn eventually<T>(attempt: impl FnMut() -> Result<T>) -> Result<T> {
    eventually_within(TIMEOUT, attempt)
}

impl Browser {
    pub fn start() -> Result<Self> {
        tier::require(Need::Chromium)?;
        let ([address], downloads) = (free_ports()?, tempfile::tempdir()?);
        let mut command = process::bound("chromedriver");
        command.arg(format!("--port={}", address.port())).stdout(Stdio::null()).stderr(Stdio::null());
        // Local times differ from UTC.
        command.env("TZ", "Asia/Kolkata");
        let config = ureq::Agent::config_builder()
            .proxy(None)
            .http_status_as_error(false)
            .timeout_global(Some(TIMEOUT));
        let (driver, agent) = (process::spawn(command)?, config.build().into());
        let mut browser = Self { driver, agent, session: format!("http://{address}/session"), downloads };
        eventually(|| Ok(std::net::TcpStream::connect(address)?)).context("wait for chromedriver")?;
        let arguments = [
            "--headless=new",
            // Chromium's sandbox does not run as root.
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--disable-background-networking",
            "--disable-component-update",
            "--no-proxy-server",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
            // Chromium then exits with its driver.
            "--remote-debugging-pipe",
            "--window-size=1360,940",
        ];
        let options =
            json!({"args": arguments, "prefs": {"download.default_directory": browser.downloads.path()}});
        let capabilities = json!({"goog:chromeOptions": options, "goog:loggingPrefs": {"browser": "ALL"}, "acceptInsecureCerts": true});
        let started = browser.post("", &json!({"capabilities": {"alwaysMatch": capabilities}}))?;
        browser.session += &format!("/{}", started["sessionId"].as_str().context("start Chromium")?);
        Ok(browser)
    }

    fn post(&self, path: &str, body: &Value) -> Result<Value> {
        let mut response = self.agent.post(format!("{}{path}", self.session)).send(body.to_string())?;
        let mut reply: Value = serde_json::from_str(&response.body_mut().read_to_string()?)?;
        ensure!(response.status().is_success(), "WebDriver {path} {body}: {}", reply["value"]["message"]);
        Ok(reply["value"].take())
    }

    pub fn open(&self, url: &str) -> Result<()> {
        self.post("/url", &json!({"url": url})).map(drop)
    }

    /// Evaluates a JavaScript expression in the page.
    pub fn evaluate(&self, expression: &str) -> Result<Value> {
        self.post("/execute/sync", &json!({"script": format!("return {expression}"), "args": []}))
    }

    /// Waits until the page shows a text.
    pub fn shows(&self, expected: &str) -> Result<()> {
        self.until(&format!("document.body.innerText.replace(/\\s+/g, ' ').includes({})", json!(expected)))
    }

    /// Waits until a JavaScript expression is true in a completely loaded page.
    pub fn until(&self, condition: &str) -> Result<()> {
        let check = format!(
            "(document.readyState === 'complete' && Boolean({condition})) || document.body.innerText"
        );
        eventually(|| match self.evaluate(&check)? {
            Value::Bool(true) => Ok(()),
            text => bail!("{condition} is false on a page with the text {text}"),
        })
    }

    fn find(&self, xpath: &str) -> Result<String> {
        let found = eventually(|| self.post("/element", &json!({"using": "xpath", "value": xpath})))?;
        Ok(format!("/element/{}", found[ELEMENT].as_str().context("read an element's id")?))
    }

    /// Clicks the first link, button, option or checkbox with this text.
    pub fn click(&self, text: &str) -> Result<()> {
        let xpath = format!("(//a|//button|//option|//label)[normalize-space()='{text}']");
        loop {
            match self.post(&format!("{}/click", self.find(&xpath)?), &json!({})) {
                // A live page has replaced the element since it was found.
                Err(error) if error.to_string().contains("stale element reference") => {}
                outcome => return outcome.map(drop),
            }
        }
    }

    /// Replaces the text in the field with this name.
    pub fn fill(&self, name: &str, text: &str) -> Result<()> {
        let element = self.find(&format!("//*[@name='{name}'][not(@type='hidden')]"))?;
        self.post(&format!("{element}/clear"), &json!({}))?;
        self.post(&format!("{element}/value"), &json!({"text": text})).map(drop)
    }

    /// Presses keys, one after the other, wherever the focus is.
    pub fn press(&self, keys: &str) -> Result<()> {
        let strokes =
            keys.chars().flat_map(|key| ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": key})));
        let keyboard = json!({"type": "key", "id": "keyboard", "actions": Value::from_iter(strokes)});
        self.post("/actions", &json!({"actions": [keyboard]})).map(drop)
    }

    /// Waits for a download, and returns its content.
    pub fn downloaded(&self, name: &str) -> Result<String> {
        eventually(|| {
            let content = fs::read_to_string(self.downloads.path().join(name))?;
            ensure!(!content.is_empty(), "the download of {name} is incomplete");
            Ok(content)
        })
    }

    /// Returns the errors since the last call, such as exceptions and violations of the content security policy.
    /// Responses with an error status are left out.
    pub fn errors(&self) -> Result<Vec<String>> {
        let log = self.post("/se/log", &json!({"type": "browser"}))?;
        let errors = log
            .as_array()
            .into_iter()
            .flatten()
            .filter(|it| it["level"] == "SEVERE" && it["source"] != "network");
        Ok(errors.map(|entry| entry["message"].to_string()).collect())
    }

    /// Makes the page this many pixels wide, as on a phone.
    pub fn resize(&self, width: u32) -> Result<()> {
        let params = json!({"width": width, "height": 940, "deviceScaleFactor": 1, "mobile": false});
        self.post(
            "/goog/cdp/execute",
            &json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": params}),
        )
        .map(drop)
    }

    /// Saves a screenshot of the whole page as `target/e2e/console/NAME.png`.
    pub fn screenshot(&self, name: &str) -> Result<PathBuf> {
        let clip =
            "({x: 0, y: 0, scale: 1, width: innerWidth, height: document.documentElement.scrollHeight})";
        let params = json!({"captureBeyondViewport": true, "clip": self.evaluate(clip)?});
        let taken =
            self.post("/goog/cdp/execute", &json!({"cmd": "Page.captureScreenshot", "params": params}))?;
        let directory = artifacts::target_dir().join("e2e/console");
        fs::create_dir_all(&directory)?;
        let path = directory.join(format!("{name}.png"));
        fs::write(&path, STANDARD.decode(taken["data"].as_str().context("read a screenshot")?)?)?;
        Ok(path)
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.agent.delete(&self.session).call();
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
