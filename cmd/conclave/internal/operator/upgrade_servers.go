package operator

import (
	"context"
	"encoding/json"
	"errors"
	"path"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/exposure"
)

// findWritableServers is one of stepChecks.
func findWritableServers(ctx context.Context, s *stepSearch) {
	if s.namespace != "" { // servers enroll only in the root namespace
		return
	}
	services, _ := s.cluster.Services(ctx, "") // findLenientSchedules reports the failure
	for _, service := range services {
		for _, environment := range service.Environments {
			app := path.Join(service.Owner, service.Name, environment.Name)
			all, err := s.cluster.App(app).Servers(ctx, "")
			if err != nil && !errors.Is(err, client.ErrNotFound) {
				s.addFailure("the adopted servers of "+app, err)
			}
			for _, server := range all.GetServers() {
				if !slices.ContainsFunc(server.Secrets, isRehearsed) {
					s.add("the adopted server "+server.Host, "its files are writable, or are not searched for copies, so their rotations will wait; "+
						"repeat its adoption there, with --check", advice.ForApp(app).Command("adopt PATH --check COMMAND"))
				}
			}
		}
	}
}

func isRehearsed(secret *conclavev1.ServerSecret) bool {
	var files exposure.Files
	return json.Unmarshal([]byte(secret.Files), &files) == nil && files.Rehearsal != nil
}
