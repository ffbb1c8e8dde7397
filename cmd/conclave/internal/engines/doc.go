// Package engines implements the commands for mounts, databases, leases, rotation and webhooks.
package engines
