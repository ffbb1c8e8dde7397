// Package namespace implements "conclave namespace".
package namespace
