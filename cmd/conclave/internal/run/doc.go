// Package run implements "conclave run".
package run
