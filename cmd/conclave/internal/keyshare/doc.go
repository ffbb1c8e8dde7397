// Package keyshare reads key shares from their holders and writes new key shares to files.
package keyshare
