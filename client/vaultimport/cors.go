package vaultimport

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/client"
)

const corsPath = "sys/config/cors"

// corsConfig has no origins while CORS is off.
type corsConfig struct {
	Origins []string `json:"allowed_origins"`
	Headers []string `json:"allowed_headers"`
}

func corsOf(fields object) (c corsConfig) {
	if string(fields["enabled"]) == "true" {
		_ = json.Unmarshal(encode(fields), &c) // the write rejects what is missing
	}
	return c
}

// equalsCopy ignores the spelling, and the headers that the cluster adds to every configuration.
func (c corsConfig) equalsCopy(ours corsConfig) bool {
	headers := normalized(c.Headers)
	ourHeaders := slices.DeleteFunc(normalized(ours.Headers), func(name string) bool {
		return isStandardHeader(name) && !slices.Contains(headers, name)
	})
	return slices.Equal(normalized(c.Origins), normalized(ours.Origins)) && slices.Equal(headers, ourHeaders)
}

func isStandardHeader(name string) bool {
	return strings.HasPrefix(name, "x-vault-") || slices.Contains([]string{"content-type", "x-requested-with", "authorization"}, name)
}

func normalized(list []string) (all []string) {
	for _, text := range list {
		all = append(all, strings.ToLower(strings.TrimSuffix(text, "/")))
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (i *importer) copyCORS(ctx context.Context, fields object) error {
	theirs := corsOf(fields)
	if len(theirs.Origins) == 0 {
		return nil
	}
	found, err := i.ourFields(ctx, corsPath)
	hasNoRoute := found == nil && err == nil
	if hasNoRoute || refused(err) || errors.Is(err, client.ErrDenied) {
		i.remark(corsPath, "CORS is imported only by an operator, and into the root namespace: write it there, or browser clients fail after the cut-over")
		i.met.Store(corsPath, behind)
		return nil
	} else if err != nil {
		return err
	}
	ours := corsOf(found)
	_, err = i.reconcile(ctx, item{
		kind: "settings", path: corsPath, form: corsForm, source: theirs,
		exists: len(ours.Origins) > 0, equal: theirs.equalsCopy(ours), write: i.writing(corsPath, theirs),
	})
	return err
}

func (i *importer) corsState(ctx context.Context, path string) (json.RawMessage, error) {
	fields, err := i.ourFields(ctx, path)
	if c := corsOf(fields); len(c.Origins) > 0 {
		return asJSON(c), nil
	}
	return nil, err
}

func (i *importer) corsGone(ctx context.Context, path string) (bool, error) {
	fields, err := i.allFields(ctx, path)
	return err == nil && len(corsOf(fields).Origins) == 0, err
}
