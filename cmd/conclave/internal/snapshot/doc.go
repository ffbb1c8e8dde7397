// Package snapshot implements "conclave operator snapshot". The kv and namespace commands use it to
// restore and list snapshots.
package snapshot
