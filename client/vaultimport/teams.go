package vaultimport

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// teamsIn returns the teams in a mount of the cluster that the caller can see.
func (i *importer) teamsIn(ctx context.Context, at string, ours mount) (names []string, _ error) {
	for after := ""; ours.version() == "2"; {
		var page struct {
			Teams []struct{ Name, Mount string }
			Next  string `json:"next_after"`
		}
		data, err := i.to.Call(ctx, "read", "sys/teams", map[string]string{"after": after})
		if errors.Is(err, client.ErrDenied) || refused(err) {
			break
		}
		if err == nil {
			err = json.Unmarshal(data, &page)
		}
		for _, team := range page.Teams {
			if team.Mount == at {
				names = append(names, team.Name)
			}
		}
		if after = page.Next; after == "" {
			return names, err
		}
	}
	return names, nil
}

// noteTeamDirectories names the source's directories that a team's roles will cover.
func (i *importer) noteTeamDirectories(ctx context.Context, at string, teams []string) {
	for _, team := range teams {
		if names, _ := i.from.list(ctx, at+"/metadata/"+team); len(names) > 0 { // copying the secrets reports an error
			i.remark(at+"/"+team, "the cluster's team %s owns this directory, so its members can have access that Vault did not give them: see `conclave team show %[1]s`", advice.Quote(team))
		}
	}
}
