// Package kv implements "conclave kv" and "conclave import".
package kv
