// Package run has the commands that deliver secrets to programs: "conclave run" and "conclave
// agent".
package run
