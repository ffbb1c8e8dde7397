// "read FILE" prints what dotenv reads from a file. "unquotable JSON NAME..." fails if dotenv could
// read one of the named values in some quoting.
import { readFileSync } from "node:fs";
import dotenv from "dotenv";

const [command, file, ...names] = process.argv.slice(2);
const text = readFileSync(file, "utf8");
if (command === "read") {
  console.log(JSON.stringify(dotenv.parse(text)));
}
for (const name of names) {
  const value = JSON.parse(text)[name];
  const escaped = value.replaceAll("\n", "\\n").replaceAll("\r", "\\r");
  for (const quoted of [value, `'${value}'`, `"${value}"`, `"${escaped}"`, `\`${value}\``]) {
    if (dotenv.parse(`A=${quoted}\n`).A === value) {
      console.error(`${name} was rejected, but can be written as ${JSON.stringify(quoted)}`);
      process.exitCode = 1;
    }
  }
}
