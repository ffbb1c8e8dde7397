package vaultimport

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
)

// vaultDefaults has the settings that no import copies, with the values that Vault has unless
// somebody changes them. Settings whose default is empty, zero or false are omitted, and "" means
// that a field is no setting.
type vaultDefaults map[string]string

var serverDefaults = map[string]vaultDefaults{
	"sys/quotas/config": {
		"rate_limit_exempt_paths": `["sys/generate-recovery-token/attempt","sys/generate-recovery-token/update",` +
			`"sys/generate-root/attempt","sys/generate-root/update","sys/health","sys/seal-status","sys/unseal"]`,
	},
	"sys/config/auditing/request-headers": {
		"headers": `{"correlation-id":{"hmac":false},"user-agent":{"hmac":false},"x-correlation-id":{"hmac":false}}`,
	},
	"sys/rotate/config": {"enabled": "", "max_operations": "3865470566"},
	"sys/internal/counters/config": {
		"enabled": "", "retention_months": "48", "billing_start_timestamp": "", "minimum_retention_months": "", "queries_available": "", "reporting_enabled": "",
	},
	"sys/storage/raft/autopilot/configuration": {
		"last_contact_threshold": `"10s"`, "dead_server_last_contact_threshold": `"24h0m0s"`, "max_trailing_logs": "1000", "server_stabilization_time": `"10s"`,
	},
	"sys/plugins/pins": {},
}

// crlDefaults are about when Vault builds a CRL. The cluster's CRL is always current.
var crlDefaults = vaultDefaults{"auto_rebuild_grace_period": `"12h"`, "delta_rebuild_interval": `"15m"`, "max_crl_entries": "100000"}

// serverSettings copies CORS, and lists the other settings of the server that somebody has changed.
// They belong to the root namespace.
func (i *importer) serverSettings(ctx context.Context) error {
	if i.from.Namespace != "" {
		return nil
	}
	var unread []string
	noteUnread := func(path string, err error) {
		if errors.Is(err, errForbidden) {
			unread = append(unread, path)
		}
	}
	cors, err := i.allFields(ctx, corsPath)
	noteUnread(corsPath, err)
	if err != nil && !errors.Is(err, errForbidden) {
		i.remark(corsPath, "it was not imported: %s", err)
	}
	if err != nil {
		i.met.Store(corsPath, behind)
	} else if err := i.copyCORS(ctx, cors); err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(serverDefaults)) {
		fields, err := i.allFields(ctx, path) // a source fails if it lacks the feature, such as Raft
		noteUnread(path, err)
		i.noteChanged(path, fields, serverDefaults[path])
	}
	const uiHeaders = "sys/config/ui/headers"
	names, err := i.from.list(ctx, uiHeaders)
	noteUnread(uiHeaders, err)
	if len(names) > 0 {
		i.remark(uiHeaders, "the response headers of Vault's UI are not imported")
	}
	if len(unread) > 0 {
		i.remark("sys/config", "the source token cannot read these settings, so they are neither imported nor compared with Vault's defaults; grant it read, list and sudo on %s", strings.Join(unread, ", "))
	}
	return ctx.Err()
}

// noteChanged lists the fields that are not imported, and that differ from Vault's defaults.
func (i *importer) noteChanged(path string, fields object, defaults vaultDefaults) {
	var changed []string
	for name, value := range chosenOf(maps.Clone(fields)) {
		usual, known := defaults[name]
		if !known || usual != "" && !isDefault(value, json.RawMessage(usual)) {
			changed = append(changed, called(name))
		}
	}
	if len(changed) > 0 {
		slices.Sort(changed)
		i.remark(path, "these settings differ from Vault's defaults, and are not imported: %s", strings.Join(changed, ", "))
	}
}

// isDefault accepts an object that lacks entries of the default, because older versions have fewer.
func isDefault(value, usual json.RawMessage) bool {
	var entries, usualEntries object
	if json.Unmarshal(value, &entries) != nil || json.Unmarshal(usual, &usualEntries) != nil {
		return same(value, usual)
	}
	maps.DeleteFunc(entries, func(name string, entry json.RawMessage) bool { return same(entry, usualEntries[name]) })
	return len(entries) == 0
}
