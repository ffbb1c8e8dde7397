// Package breakglass implements "conclave breakglass".
package breakglass
