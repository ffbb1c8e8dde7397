// Package node implements "conclave server" and "conclave dev". It is the only command package that
// imports the server. Memory locking and garbage collector tuning are here because they affect the
// whole process, which a program that embeds the server controls itself.
package node
