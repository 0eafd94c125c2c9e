#!/usr/bin/env node

// The command of the registry's `ottla` package. It runs the binary of this platform's package.

const { spawn } = require("node:child_process");

const PLATFORM = `${process.platform}-${process.arch}`;
/** @type {NodeJS.Signals[]} */
const SIGNALS = ["SIGHUP", "SIGINT", "SIGQUIT", "SIGTERM"];

/**
 * @param {string} reason
 * @returns {never}
 */
function fail(reason) {
  console.error(`error: ${reason}`);
  process.exit(1);
}

/** @returns {string} */
function findBinary() {
  try {
    return require.resolve(`@ottla/${PLATFORM}/bin/ottla`);
  } catch {
    const named = process.env.OTTLA_BIN;
    // It may name this launcher.
    delete process.env.OTTLA_BIN;
    return named || fail(`ottla has no binary for ${PLATFORM}: install it without --omit=optional, or set OTTLA_BIN`);
  }
}

const binary = findBinary();
const child = spawn(binary, process.argv.slice(2), { argv0: "ottla", stdio: "inherit" });
// A terminal sends Ctrl-C to the child too, and a second signal would cut its shutdown short.
const isOnTerminal = [0, 1, 2].some(require("node:tty").isatty);
for (const signal of SIGNALS) {
  process.on(signal, () => (signal === "SIGINT" && isOnTerminal) || child.kill(signal));
}
child.on("error", (error) => fail(`cannot run ${binary}: ${error.message}`));
child.on("exit", (code, signal) => {
  if (signal) {
    process.removeAllListeners(signal);
    process.kill(process.pid, signal);
  }
  process.exitCode = code ?? 1;
});
