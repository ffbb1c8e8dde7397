package transit

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/conclave-secrets/conclave/seal"
)

// longestRenewal makes the server reveal the maximum TTL. A periodic token ignores it.
const longestRenewal = 10 * 365 * 24 * 60 * 60

// Renew implements seal.Expiring.
func (s Seal) Renew(ctx context.Context, b seal.Binding) (seal.Validity, error) {
	if s.TokenFile == "" {
		pair, err := s.TLS.Pair()
		if err != nil {
			return seal.Validity{}, err
		}
		return seal.Validity{File: s.TLS.Certificate, Issued: pair.Leaf.NotBefore, Expires: pair.Leaf.NotAfter, Final: pair.Leaf.NotAfter}, nil
	}
	c, err := s.connect(ctx, b.Cluster)
	if err != nil {
		return seal.Validity{}, err
	}
	var out struct {
		Auth struct {
			TTL int64 `json:"lease_duration"`
		}
		Data struct {
			TTL     int64 `json:"ttl"`
			Created int64 `json:"creation_time"`
			Uses    int   `json:"num_uses"`
			Max     int64 `json:"explicit_max_ttl"`
		}
	}
	// The policy or the type of the token can forbid either request.
	renewErr := c.post(ctx, "auth/token/renew-self", map[string]int{"increment": longestRenewal}, &out)
	ttl := out.Auth.TTL
	if err := c.send(ctx, http.MethodGet, "auth/token/lookup-self", nil, &out); err != nil && renewErr != nil {
		if c.status == http.StatusForbidden {
			return seal.Validity{File: s.TokenFile, Problem: "is invalid, or lacks the default policy that renewals need"}, nil
		}
		return seal.Validity{}, renewErr
	}
	if out.Data.Uses != 0 {
		return seal.Validity{File: s.TokenFile, Problem: "has a limited number of uses, which the checks consume"}, nil
	}
	if ttl = cmp.Or(ttl, out.Data.TTL); ttl <= 0 {
		return seal.Validity{}, nil
	}
	v := seal.Validity{File: s.TokenFile, Expires: time.Unix(time.Now().Unix()+ttl, 0)}
	if out.Data.Max > 0 {
		v.Final = time.Unix(out.Data.Created+out.Data.Max, 0)
	}
	return v, nil
}
