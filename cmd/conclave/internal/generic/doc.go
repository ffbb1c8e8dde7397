// Package generic implements the commands that work on any API path, such as "conclave read" and
// "conclave write".
package generic
