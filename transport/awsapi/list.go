package awsapi

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	sm "github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxScanned bounds the secrets that one request examines.
const maxScanned = 10_000

type paging struct {
	MaxResults int
	NextToken  string
}

func nextToken(after string) string { return base64.RawURLEncoding.EncodeToString([]byte(after)) }

// parse returns the key that the page follows, and its size.
func (p paging) parse(most int) (after string, size int, err error) {
	key, err := base64.RawURLEncoding.DecodeString(p.NextToken)
	switch {
	case err != nil || !utf8.Valid(key):
		return "", 0, &exception{http.StatusBadRequest, "InvalidNextTokenException", "NextToken is not valid; use the one of the previous page"}
	case p.MaxResults < 0 || p.MaxResults > most:
		return "", 0, fault.New(fault.Invalid, "MaxResults must be between 1 and %d", most)
	case p.MaxResults == 0:
		return string(key), most, nil
	}
	return string(key), p.MaxResults, nil
}

type listInput struct {
	paging
	Filters                filters
	IncludePlannedDeletion bool
	SortBy, SortOrder      string
}

func (in listInput) selects(secret *conclavev1.StagedSecret) bool {
	return (secret.Deleted == nil || in.IncludePlannedDeletion) && in.Filters.match(secret)
}

// listEntry has another name for the labels than a description has.
type listEntry struct {
	*sm.Secret
	SecretVersionsToStages map[string][]string `json:",omitempty"`
}

type listOutput struct {
	SecretList []listEntry
	NextToken  string `json:",omitempty"`
}

func (c *call) listSecrets(ctx context.Context, in listInput) (*listOutput, error) {
	page, next, err := c.list(ctx, in, sm.MaxPage)
	out := &listOutput{SecretList: []listEntry{}, NextToken: next}
	for _, secret := range page {
		entry := listEntry{Secret: descriptionOf(c.named(in.Filters.spell(secret.Name)).as(secret.Naming), secret)}
		entry.SecretVersionsToStages, entry.Stages = entry.Stages, nil
		out.SecretList = append(out.SecretList, entry)
	}
	return out, err
}

// list returns a page and the token for the next. Without a sort order it goes by name.
func (c *call) list(ctx context.Context, in listInput, most int) (page []*conclavev1.StagedSecret, next string, err error) {
	after, size, err := in.parse(most)
	if err == nil {
		err = in.Filters.check()
	}
	if err != nil {
		return nil, "", err
	}
	if in.SortBy == "" && in.SortOrder == "" || in.SortBy == "name" && (in.SortOrder == "" || in.SortOrder == "asc") {
		after, err = c.scan(ctx, in, after, size, func(secret *conclavev1.StagedSecret) bool {
			page = append(page, secret)
			return len(page) < size
		})
	} else {
		page, after, err = c.sorted(ctx, in, after, size)
	}
	return page, nextToken(after), err
}

// scan passes the selected secrets to take until it returns false. It returns the name to continue
// after, which is empty at the end. It lists only the directory that the name filter selects, so
// the caller needs no permission for the rest of the mount.
func (c *call) scan(ctx context.Context, in listInput, after string, size int, take func(*conclavev1.StagedSecret) bool) (string, error) {
	directory, prefix := path.Split(in.Filters.prefix())
	for scanned := 0; scanned < maxScanned; size = min(4*size, maxScanned-scanned) {
		request := &conclavev1.StagedListRequest{After: after, Prefix: prefix, Limit: uint32(size)}
		found, err := do[*conclavev1.StagedListResponse](ctx, c, c.kv(engine.Scan, "detailed-metadata", directory, request))
		if err != nil {
			return "", err
		}
		for i, secret := range found.Secrets {
			isLast := i == len(found.Secrets)-1 && found.NextAfter == nil
			if in.selects(secret) && !take(secret) && !isLast {
				return strings.TrimPrefix(secret.Name, directory), nil
			}
		}
		if scanned, after = scanned+len(found.Secrets), found.GetNextAfter(); after == "" {
			break
		}
	}
	return after, nil
}

func byCreation(s *conclavev1.StagedSecret) string {
	return fmt.Sprintf("%016x%s", s.Created.AsTime().UnixMilli(), s.Name)
}

func byChange(s *conclavev1.StagedSecret) string {
	return fmt.Sprintf("%016x%s", s.Updated.AsTime().UnixMilli(), s.Name)
}

var sortKeys = map[string]func(*conclavev1.StagedSecret) string{
	"": byCreation, "created-date": byCreation, "last-changed-date": byChange, "name": (*conclavev1.StagedSecret).GetName,
}

// sorted examines all secrets for each page, and keeps only the page and one more.
func (c *call) sorted(ctx context.Context, in listInput, after string, size int) (page []*conclavev1.StagedSecret, next string, err error) {
	key, direction := sortKeys[in.SortBy], map[string]int{"": 1, "asc": 1, "desc": -1}[in.SortOrder]
	if key == nil || direction == 0 {
		return nil, "", fault.New(fault.Invalid, "SortBy must be name, created-date or last-changed-date, and SortOrder asc or desc")
	}
	compare := func(s *conclavev1.StagedSecret, other string) int { return direction * strings.Compare(key(s), other) }
	rest, err := c.scan(ctx, in, "", maxScanned, func(secret *conclavev1.StagedSecret) bool {
		if after == "" || compare(secret, after) > 0 {
			at, _ := slices.BinarySearchFunc(page, key(secret), compare)
			page = slices.Insert(page, at, secret)
			page = page[:min(len(page), size+1)]
		}
		return true
	})
	switch {
	case rest != "":
		return nil, "", fault.New(fault.Invalid, "at most %d secrets can be sorted; add a name filter, or omit SortBy and SortOrder", maxScanned)
	case len(page) > size:
		return page[:size], key(page[size-1]), err
	}
	return page, "", err
}
