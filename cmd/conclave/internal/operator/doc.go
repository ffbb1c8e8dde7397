// Package operator implements "conclave operator" and "conclave status".
package operator
