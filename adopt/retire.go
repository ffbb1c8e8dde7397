//go:build linux

package adopt

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/exposure/logins"
)

// maxCustomText is the limit of a value in custom metadata.
const maxCustomText = 512

// retire records that the earlier versions are dead, and for which accounts. The leaks of accounts
// that do not fit stay open.
func (h *Host) retire(ctx context.Context, s *secret) error {
	accounts, err := h.accountsOf(ctx, s)
	if err != nil {
		return err
	}
	var list []byte
	for i := range accounts {
		if text, _ := json.Marshal(accounts[:i+1]); len(text) <= maxCustomText {
			list = text
		}
	}
	return h.mark(ctx, s, map[string]string{retiredKey: fmt.Sprint(s.version - 1), exposure.RejectedBy: string(list)})
}

// accountsOf returns the logins of a database password, or else what a scan of this server's files
// would report for a secret.
func (h *Host) accountsOf(ctx context.Context, s *secret) (all []*logins.Account, err error) {
	if s.account != nil {
		for _, a := range h.logins(s) {
			all = append(all, logins.AccountOn(a.Machine, codec.Account{Kind: a.Kind, Host: a.Where(), Socket: a.Socket, Port: a.Port, User: a.User}))
		}
		return all, nil
	}
	scanner, err := newScanner(nil)
	if err != nil {
		return nil, err
	}
	for _, f := range h.journal.Files {
		if !slices.Contains(secretsOf(f), s.location) {
			continue
		}
		secrets, err := h.readAll(ctx, secretsOf(f))
		if err != nil {
			return nil, err
		}
		data, _, err := f.render(secrets)
		if err != nil {
			return nil, err
		}
		result, err := scanner.Reader(ctx, f.Path, bytes.NewReader(data))
		if err != nil {
			return nil, err
		}
		for _, found := range result.Findings {
			for _, a := range found.Accounts {
				if s.whole || s.contains(string(found.Value.Expose())) {
					all = append(all, logins.AccountOn(h.name, a))
				}
			}
		}
	}
	return all, nil
}
