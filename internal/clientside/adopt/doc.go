// Package adopt moves the plaintext credentials of a Linux server into Conclave, and replaces them.
//
// It is a client of apps, KV and the agent; see ADR 134. A journal on the server records each
// change beforehand, and every step can be repeated.
package adopt
