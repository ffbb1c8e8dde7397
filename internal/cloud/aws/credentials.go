package aws

import (
	"cmp"
	"context"
	"encoding/json"
	"encoding/xml"
	"net/http"
	"net/url"
	"strings"
	"time"
	"unicode"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// Credentials sign requests. The tags are those of STS and of the metadata services.
type Credentials struct {
	AccessKeyID     string `json:"AccessKeyId" xml:"AccessKeyId"`
	SecretAccessKey string
	SessionToken    string `json:"Token"`
}

func (c Credentials) complete() bool { return c.AccessKeyID != "" && c.SecretAccessKey != "" }

// Source returns credentials. Only Cached keeps them between calls.
type Source func(context.Context) (Credentials, error)

// Static returns the same credentials every time.
func Static(c Credentials) Source {
	return func(context.Context) (Credentials, error) { return c, nil }
}

// Cached reuses the credentials of a source for a few minutes.
func Cached(source Source) Source {
	var cache cloud.Cache[Credentials]
	return func(ctx context.Context) (Credentials, error) {
		return cache.Get(ctx, func(ctx context.Context) (Credentials, time.Time, error) {
			v, err := source(ctx)
			return v, time.Time{}, err
		})
	}
}

// File reads the profile "default" of a shared credentials file.
func File(path string) Source {
	return func(context.Context) (Credentials, error) {
		text, err := textfile.Read(path)
		if err != nil {
			return Credentials{}, fault.New(fault.Denied, "cannot read the AWS credentials: %v", err)
		}
		c := parseCredentials(string(text))
		if !c.complete() {
			return c, fault.New(fault.Denied, "%s needs aws_access_key_id and aws_secret_access_key in the profile [default]", path)
		}
		return c, nil
	}
}

func parseCredentials(text string) Credentials {
	values := defaultProfile(text)
	return Credentials{values["aws_access_key_id"], values["aws_secret_access_key"], values["aws_session_token"]}
}

// defaultProfile returns the first word of each setting in a credentials or config file.
func defaultProfile(text string) map[string]string {
	values, inDefault := map[string]string{}, false
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if section, ok := strings.CutPrefix(line, "["); ok {
			section, _, _ = strings.Cut(section, "]")
			inDefault = strings.TrimSpace(section) == "default"
		} else if i := strings.IndexAny(line, "=:"); inDefault && i > 0 {
			if words := strings.Fields(line[i+1:]); len(words) > 0 { // a comment can follow
				values[strings.ToLower(strings.TrimSpace(line[:i]))] = strings.Trim(words[0], `"'`)
			}
		}
	}
	return values
}

// Environment reads the standard variables through getenv.
func Environment(getenv func(string) string) Source {
	return func(context.Context) (Credentials, error) {
		c := Credentials{getenv("AWS_ACCESS_KEY_ID"), getenv("AWS_SECRET_ACCESS_KEY"), getenv("AWS_SESSION_TOKEN")}
		if !c.complete() {
			return c, fault.New(fault.Denied, "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY are not set")
		}
		return c, nil
	}
}

// WebIdentity assumes a role at an STS endpoint with the OIDC token in a file.
func WebIdentity(transport http.RoundTripper, endpoint, role, tokenFile string) Source {
	return Federated(transport, endpoint, role, func(context.Context) (string, error) { return cloud.ReadToken(tokenFile) })
}

// Federated assumes a role at an STS endpoint with an OIDC token.
func Federated(transport http.RoundTripper, endpoint, role string, identity func(context.Context) (string, error)) Source {
	return func(ctx context.Context) (Credentials, error) {
		token, err := identity(ctx)
		if err != nil {
			return Credentials{}, err
		}
		form := url.Values{
			"Action": {"AssumeRoleWithWebIdentity"}, "Version": {"2011-06-15"}, "DurationSeconds": {"900"},
			"RoleArn": {role}, "RoleSessionName": {"conclave"}, "WebIdentityToken": {token},
		}
		body, err := fetch(ctx, transport, http.MethodPost, endpoint, form.Encode(), "Content-Type", "application/x-www-form-urlencoded")
		if err != nil {
			return Credentials{}, err
		}
		var out struct {
			Credentials Credentials `xml:"AssumeRoleWithWebIdentityResult>Credentials"`
		}
		if xml.Unmarshal(body, &out) != nil || !out.Credentials.complete() {
			return Credentials{}, cloud.Malformed("AWS STS")
		}
		return out.Credentials, nil
	}
}

// Container asks the credentials endpoint of ECS or EKS Pod Identity. Its authorization token is
// optional, and tokenFile takes precedence over fixedToken.
func Container(transport http.RoundTripper, address, fixedToken, tokenFile string) Source {
	return func(ctx context.Context) (c Credentials, err error) {
		token := strings.TrimSpace(fixedToken)
		if tokenFile != "" {
			if token, err = cloud.ReadToken(tokenFile); err != nil {
				return c, err
			}
		} else if strings.ContainsFunc(token, unicode.IsControl) {
			return c, fault.New(fault.Denied, "AWS_CONTAINER_AUTHORIZATION_TOKEN must be one line without control characters")
		}
		return decode(fetch(ctx, transport, http.MethodGet, address, "", "Authorization", token))
	}
}

// Instance asks the instance metadata service at an address for the role of the machine (IMDSv2).
func Instance(transport http.RoundTripper, address string) Source {
	return func(ctx context.Context) (Credentials, error) {
		token, err := fetch(ctx, transport, http.MethodPut, address+"/latest/api/token", "", "X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
		if err != nil {
			return Credentials{}, err
		}
		get := func(role string) ([]byte, error) {
			return fetch(ctx, transport, http.MethodGet, address+"/latest/meta-data/iam/security-credentials/"+url.PathEscape(role), "", "X-Aws-Ec2-Metadata-Token", string(token))
		}
		role, err := get("")
		if err != nil {
			return Credentials{}, err
		}
		return decode(get(strings.TrimSpace(string(role))))
	}
}

func decode(body []byte, err error) (c Credentials, _ error) {
	if err == nil && (json.Unmarshal(body, &c) != nil || !c.complete()) {
		err = cloud.Malformed("the AWS credentials endpoint")
	}
	return c, err
}

// fetch sends an unsigned request with one optional header.
func fetch(ctx context.Context, transport http.RoundTripper, method, address, body, header, value string) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, method, address, strings.NewReader(body))
	if err != nil {
		return nil, fault.New(fault.Unavailable, "the address of the AWS credentials endpoint is not valid")
	}
	if value != "" {
		r.Header.Set(header, value)
	}
	status, response, err := cloud.Send(transport, r)
	if err == nil && status != http.StatusOK {
		var e struct {
			Error struct{ Code, Message string }
		}
		_ = xml.Unmarshal(response, &e) // only STS explains
		err = cloud.Rejection(r.URL.Host, status, e.Error.Code+" "+cmp.Or(e.Error.Message, "cannot get AWS credentials"))
	}
	return response, err
}
