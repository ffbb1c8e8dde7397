// Package adopt moves the plaintext credentials of a Linux server into Conclave, and replaces them.
//
// It is a client of apps, KV and the agent; see docs/internals/design/adoption.md. A journal on
// the server records each change beforehand, and every step can be repeated.
package adopt
