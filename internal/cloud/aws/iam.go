package aws

import (
	"cmp"
	"context"
	"encoding/xml"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/conclave-secrets/conclave/internal/cloud"
)

// IAM is a client of Identity and Access Management.
type IAM struct{ Client }

// NewIAM returns a client. IAM has one endpoint in each partition, which the region selects.
func NewIAM(transport http.RoundTripper, keys Source, endpoint, region string) *IAM {
	p := partitionOf(region)
	public := Endpoint("iam", p.iamRegion)
	if p.iamHost != "" {
		public = "https://" + p.iamHost
	}
	return &IAM{Client{Transport: transport, Credentials: keys, Service: "iam", Region: p.iamRegion, Endpoint: cmp.Or(endpoint, public)}}
}

// NoSuchEntity is the code for a user, role, key or policy that does not exist.
const NoSuchEntity = "NoSuchEntity"

// Parameters returns those of a Query action from names and values. It omits empty values.
func Parameters(pairs ...string) url.Values {
	form := url.Values{}
	for pair := range slices.Chunk(pairs, 2) {
		if pair[1] != "" {
			form.Set(pair[0], pair[1])
		}
	}
	return form
}

// WithTags adds tags to the parameters of an action.
func WithTags(form url.Values, tags map[string]string) url.Values {
	for i, key := range slices.Sorted(maps.Keys(tags)) {
		member := "Tags.member." + strconv.Itoa(i+1)
		form.Set(member+".Key", key)
		form.Set(member+".Value", tags[key])
	}
	return form
}

// Do performs an action whose result does not matter.
func (c *IAM) Do(ctx context.Context, action string, pairs ...string) error {
	return c.Query(ctx, action, Parameters(pairs...), nil)
}

// Remove is Do for a deletion, which succeeds if there is nothing to delete.
func (c *IAM) Remove(ctx context.Context, action string, pairs ...string) error {
	if err := c.Do(ctx, action, pairs...); !HasCode(err, NoSuchEntity) {
		return err
	}
	return nil
}

// element is any XML element.
type element struct {
	XMLName  xml.Name
	Text     string    `xml:",chardata"`
	Children []element `xml:",any"`
}

// texts returns the texts of the descendants with a name.
func (e *element) texts(name string) (all []string) {
	for _, child := range e.Children {
		if child.XMLName.Local == name {
			all = append(all, strings.TrimSpace(child.Text))
		} else {
			all = append(all, child.texts(name)...)
		}
	}
	return all
}

func (e *element) text(name string) string { return cmp.Or(e.texts(name)...) }

// maxListed is above every quota of IAM.
const maxListed = 20_000

// List returns one field of each item from all pages of a list. The field of a list of strings is
// "member".
func (c *IAM) List(ctx context.Context, action, field string, pairs ...string) ([]string, error) {
	return c.collect(ctx, action, pairs, func(page *element) []string { return page.texts(field) })
}

// UserName returns the present name of the user with a unique ID, or "" if there is none.
func (c *IAM) UserName(ctx context.Context, id string) (string, error) {
	var ids []string
	names, err := c.collect(ctx, "ListUsers", nil, func(page *element) []string {
		ids = append(ids, page.texts("UserId")...)
		return page.texts("UserName")
	})
	if err != nil || len(ids) != len(names) {
		return "", cmp.Or[error](err, cloud.Malformed("AWS IAM"))
	}
	if i := slices.Index(ids, id); i >= 0 {
		return names[i], nil
	}
	return "", nil
}

func (c *IAM) collect(ctx context.Context, action string, pairs []string, items func(page *element) []string) (all []string, err error) {
	for form := Parameters(pairs...); ; {
		var page element
		if err := c.Query(ctx, action, form, &page); err != nil {
			return nil, err
		}
		if all = append(all, items(&page)...); page.text("IsTruncated") != "true" {
			return all, nil
		}
		if page.text("Marker") == form.Get("Marker") || len(all) > maxListed {
			return nil, cloud.Malformed("AWS IAM")
		}
		form.Set("Marker", page.text("Marker"))
	}
}

// Principal looks up a "user" or a "role" in the client's account.
func (c *IAM) Principal(ctx context.Context, kind, name string) (Principal, error) {
	noun := map[string]string{"user": "User", "role": "Role"}[kind]
	var out element
	if err := c.Query(ctx, "Get"+noun, Parameters(noun+"Name", name), &out); err != nil {
		return Principal{}, err
	}
	arn, ok := ParseARN(out.text("Arn"))
	if !ok || out.text(noun+"Id") == "" {
		return Principal{}, cloud.Malformed("AWS IAM")
	}
	return Principal{arn, out.text(noun + "Id")}, nil
}

// Keys returns the IDs of a user's access keys.
func (c *IAM) Keys(ctx context.Context, user string) ([]string, error) {
	return c.List(ctx, "ListAccessKeys", "AccessKeyId", "UserName", user)
}

// CreateKey gives a user another access key. AWS shows its secret only in this response, so
// after a failure the caller must look for a key that was created anyway.
func (c *IAM) CreateKey(ctx context.Context, user string) (Credentials, error) {
	var out struct {
		Key Credentials `xml:"CreateAccessKeyResult>AccessKey"`
	}
	err := c.QueryOnce(ctx, "CreateAccessKey", Parameters("UserName", user), &out)
	if err == nil && !out.Key.complete() {
		err = cloud.Malformed("AWS IAM")
	}
	return out.Key, err
}
