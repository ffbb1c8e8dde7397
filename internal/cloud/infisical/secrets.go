package infisical

import (
	"context"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	secretsPath = "/api/v4/secrets"
	foldersPath = "/api/v2/folders"
)

// Secret is one key of a folder.
type Secret struct {
	ID      string `json:"id"`
	Version int    `json:"version"`
	Key     string `json:"secretKey"`
	// Value is a placeholder if Hidden is set, because the identity may not read the value.
	Value    string     `json:"secretValue"`
	Hidden   bool       `json:"secretValueHidden"`
	Comment  string     `json:"secretComment"`
	Metadata []Metadata `json:"secretMetadata,omitempty"`
	Tags     []Tag      `json:"tags,omitempty"`
	// Rotated is set if Infisical rotates the value.
	Rotated bool      `json:"isRotatedSecret"`
	Updated time.Time `json:"updatedAt,omitzero"`
}

// Metadata is a user-defined attribute. An encrypted one can be a secret itself.
type Metadata struct {
	Key       string `json:"key"`
	Value     string `json:"value"`
	Encrypted bool   `json:"isEncrypted,omitempty"`
}

// Tag is a label of the project.
type Tag struct {
	Slug string `json:"slug"`
}

// Listing is what an application reads from a folder. The folder's own secrets take precedence over
// imported ones, and a later import over an earlier one.
type Listing struct {
	Secrets []Secret `json:"secrets"`
	Imports []Import `json:"imports"`
}

// Import has the secrets that a folder includes from another.
type Import struct {
	Environment string   `json:"environment"`
	Folder      string   `json:"secretPath"`
	Secrets     []Secret `json:"secrets"`
}

// ErrApproval is the error for a change under a change policy. Each attempt opens another request.
var ErrApproval = fault.New(fault.Denied, "Infisical opened an approval request instead of making the change")

// ErrHidden is the error for a value that Infisical has replaced with a placeholder.
var ErrHidden = fault.New(fault.Denied, "Infisical hides the value; grant the identity the permission to read secret values")

var (
	validFolder = lazyregexp.New(`^(/|(/[0-9A-Za-z_-]+)+)$`)
	reference   = lazyregexp.New(`\$\{[^}]+\}`)
)

// CheckFolder accepts "/" and paths such as "/app/db".
func CheckFolder(folder string) error {
	if !validFolder.MatchString(folder) {
		return fault.New(fault.Invalid, "an Infisical path must begin with a slash, and its segments can have only letters, digits, hyphens and underscores")
	}
	return nil
}

// CheckKey rejects a key that Infisical would reject, change, or take for another endpoint.
func CheckKey(key string) error {
	switch {
	case key == "" || strings.ContainsAny(key, ":/") || trim(key) != key:
		return fault.New(fault.Invalid, "an Infisical key must not be empty, contain a colon or slash, or begin or end with white space")
	case slices.Contains([]string{".", "..", "batch", "move"}, key):
		return fault.New(fault.Invalid, "the Infisical API reserves the key %q; use another name", key)
	}
	return nil
}

// CheckValue rejects a value that readers would not receive unchanged.
func CheckValue(value []byte) error {
	switch text := strings.TrimSuffix(string(value), "\n"); {
	case !utf8.Valid(value):
		return fault.New(fault.Invalid, "the value is binary, and Infisical stores only text; encode it as base64")
	case trim(text) != text:
		return fault.New(fault.Invalid, "the value begins or ends with white space, which Infisical would remove")
	case reference.Match(value):
		return fault.New(fault.Invalid, "the value contains ${...}, which Infisical would expand as a secret reference")
	}
	return nil
}

// trim removes white space as JavaScript defines it.
func trim(s string) string {
	return strings.TrimFunc(s, func(r rune) bool { return r == '\ufeff' || r != '\u0085' && unicode.IsSpace(r) })
}

// readQuery states every option, because the defaults differ between versions of Infisical.
func readQuery(folder string, resolved bool) url.Values {
	resolve := strconv.FormatBool(resolved)
	return url.Values{
		"secretPath": {folder}, "viewSecretValue": {"true"}, "includePersonalOverrides": {"false"},
		"expandSecretReferences": {resolve}, "includeImports": {resolve},
	}
}

// List returns the shared secrets of a folder, with references expanded. The caller must check
// Secret.Hidden.
func (c *Client) List(ctx context.Context, folder string) (*Listing, error) {
	out := new(Listing)
	if err := c.read(ctx, secretsPath, readQuery(folder, true), out, maxList); err != nil {
		return nil, err
	}
	if out.Secrets == nil {
		return nil, cloud.Malformed(c.URL)
	}
	return out, nil
}

// Get returns a folder's own secret as it is stored.
func (c *Client) Get(ctx context.Context, folder, key string) (*Secret, error) {
	if err := CheckKey(key); err != nil {
		return nil, err
	}
	var out struct{ Secret Secret }
	switch err := c.read(ctx, secretsPath+"/"+url.PathEscape(key), readQuery(folder, false), &out, maxResponse); {
	case err != nil:
		return nil, err
	case out.Secret.ID == "":
		return nil, cloud.Malformed(c.URL)
	case out.Secret.Hidden:
		return nil, ErrHidden
	}
	return &out.Secret, nil
}

// Create adds a secret to an existing folder. It fails if the key exists.
func (c *Client) Create(ctx context.Context, folder, key, value string, metadata []Metadata) (*Secret, error) {
	return c.set(ctx, http.MethodPost, folder, key, value, metadata)
}

// Update replaces the value of a secret, and its metadata unless that is nil.
func (c *Client) Update(ctx context.Context, folder, key, value string, metadata []Metadata) (*Secret, error) {
	return c.set(ctx, http.MethodPatch, folder, key, value, metadata)
}

func (c *Client) set(ctx context.Context, method, folder, key, value string, metadata []Metadata) (*Secret, error) {
	if err := CheckValue([]byte(value)); err != nil {
		return nil, err
	}
	in := fields{"secretValue": value}
	if metadata != nil {
		in["secretMetadata"] = metadata
	}
	return c.change(ctx, method, folder, key, in)
}

// Delete removes a secret.
func (c *Client) Delete(ctx context.Context, folder, key string) error {
	_, err := c.change(ctx, http.MethodDelete, folder, key, fields{})
	return err
}

// change returns the secret without its metadata.
func (c *Client) change(ctx context.Context, method, folder, key string, in fields) (*Secret, error) {
	if err := CheckKey(key); err != nil {
		return nil, err
	}
	in["secretPath"], in["type"] = folder, "shared"
	var out struct {
		Secret   Secret
		Approval *struct{}
	}
	switch err := c.write(ctx, method, secretsPath+"/"+url.PathEscape(key), in, &out); {
	case err != nil:
		return nil, err
	case out.Approval != nil:
		return nil, ErrApproval
	case out.Secret.ID == "":
		return nil, cloud.Malformed(c.URL)
	}
	return &out.Secret, nil
}

// Folders returns the paths of the direct subfolders.
func (c *Client) Folders(ctx context.Context, folder string) ([]string, error) {
	var out struct{ Folders []struct{ Name string } }
	if err := c.read(ctx, foldersPath, url.Values{"path": {folder}, "recursive": {"false"}}, &out, maxList); err != nil {
		return nil, err
	}
	if out.Folders == nil {
		return nil, cloud.Malformed(c.URL)
	}
	var paths []string
	for _, f := range out.Folders {
		child := path.Join(folder, f.Name)
		if child == folder || path.Dir(child) != folder {
			return nil, cloud.Malformed(c.URL)
		}
		paths = append(paths, child)
	}
	return paths, nil
}

// CreateFolder creates a folder with its parents, unless it exists.
func (c *Client) CreateFolder(ctx context.Context, folder string) error {
	if err := CheckFolder(folder); err != nil || folder == "/" {
		return err
	}
	parent := path.Dir(folder)
	err := c.write(ctx, http.MethodPost, foldersPath, fields{"path": parent, "name": path.Base(folder)}, new(struct{}))
	if !fault.Is(err, fault.Denied) {
		return err
	}
	// The error for an existing folder has no code of its own.
	siblings, listErr := c.Folders(ctx, parent)
	if slices.Contains(siblings, folder) || fault.Is(listErr, fault.Unavailable) {
		return listErr
	}
	return err
}
