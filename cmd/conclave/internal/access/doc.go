// Package access implements the commands for logins, auth methods, tokens, policies and shared
// secrets.
package access
