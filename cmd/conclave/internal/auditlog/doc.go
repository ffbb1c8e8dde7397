// Package auditlog implements "conclave audit".
package auditlog
