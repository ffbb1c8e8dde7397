package server

import "github.com/conclave-secrets/conclave/server/export"

// NewExporter is for "conclave operator snapshot export". It is not part of the public Go API.
func NewExporter() *export.Exporter { return export.New(engines(), methods()) }
