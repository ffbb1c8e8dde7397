// Package drilltime lets tests extend the time objectives of a break-glass drill, which measures
// real time.
package drilltime

import "time"

// Allowance is added to each objective of a few seconds, and reports state the sum. It is zero in
// the product. A test sets it in an init function.
var Allowance time.Duration
