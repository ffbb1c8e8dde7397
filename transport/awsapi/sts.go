package awsapi

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"encoding/xml"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4/jwt"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/iam/awssession"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	stsNamespace = "https://sts.amazonaws.com/doc/2011-06-15/"
	// maxForm has room for the longest token that STS accepts. A form is parsed for anybody.
	maxForm = 32 << 10
)

var (
	roleARN     = lazyregexp.New(`^arn:[\w-]+:iam::\d*:role/(.+)$`)
	awsAudience = lazyregexp.New(`(?i)^(https://)?(sts(\.[\w-]+)?|pods\.eks)\.amazonaws\.com(\.cn)?/?$`)

	// A session policy is not among these, because ignoring it would widen the session.
	loginParameters = []string{"Action", "Version", "RoleArn", "RoleSessionName", "WebIdentityToken", "DurationSeconds"}

	errAWSAudience = fault.New(fault.Unauthenticated,
		"the web identity token is meant for AWS itself (claim aud); request a token with an audience for this cluster")
)

func (c *call) sts(ctx context.Context) (any, error) {
	if len(c.body) > maxForm {
		return nil, fault.New(fault.Invalid, "an STS request is limited to %d bytes", maxForm)
	}
	form, err := url.ParseQuery(string(c.body))
	if err != nil {
		return nil, fault.New(fault.Invalid, "cannot parse the form in the request body")
	}
	switch action := form.Get("Action"); action {
	case "AssumeRoleWithWebIdentity":
		c.action = action
		return c.assumeRole(ctx, form)
	case "GetCallerIdentity":
		c.action = action
		return c.getCallerIdentity(ctx)
	}
	return nil, errUnknownAction
}

type assumedRole struct {
	XMLName         xml.Name `xml:"AssumeRoleWithWebIdentityResult"`
	AccessKeyID     string   `xml:"Credentials>AccessKeyId"`
	SecretAccessKey string   `xml:"Credentials>SecretAccessKey"`
	SessionToken    string   `xml:"Credentials>SessionToken"`
	Expiration      string   `xml:"Credentials>Expiration"`
	ARN             string   `xml:"AssumedRoleUser>Arn"`
	ID              string   `xml:"AssumedRoleUser>AssumedRoleId"`
}

// assumeRole logs in, and exchanges the token for a session. The token itself is not returned.
func (c *call) assumeRole(ctx context.Context, form url.Values) (*assumedRole, error) {
	e, err := c.open(ctx, "")
	if err != nil {
		return nil, c.rejected(ctx, err)
	}
	request, err := loginOf(form, e.Config.AuthMethod)
	if err != nil {
		return nil, c.rejected(ctx, err)
	}
	keys, err := c.logIn(ctx, request)
	if err != nil {
		return nil, err
	}
	session := form.Get("RoleSessionName")
	return &assumedRole{
		AccessKeyID: keys.AccessKeyId, SecretAccessKey: keys.SecretAccessKey, SessionToken: keys.SessionToken,
		Expiration: keys.Expires.AsTime().Format(time.RFC3339),
		ARN:        sessionARN(path.Base(form.Get("RoleArn")), session), ID: keys.AccessKeyId + ":" + session,
	}, nil
}

// logIn first tries the token of a recent identical login, which may have been revoked since.
func (c *call) logIn(ctx context.Context, request *conclavev1.LoginRequest) (*conclavev1.AwsApiCredentials, error) {
	id := awssession.NewLoginID(c.namespace, c.Remote, request)
	if sessionToken, ok := c.Core.AWSSessions.RecentLogin(id); ok {
		if e, err := c.open(ctx, sessionToken); err == nil {
			if keys, err := c.credentials(ctx, e.Session.Parent); !fault.Is(err, fault.Unauthenticated) {
				return keys, err
			}
		}
	}
	login, err := do[*conclavev1.LoginResponse](ctx, c, core.Op{Verb: engine.Write, Path: request.Path, Input: request})
	if err != nil {
		return nil, err
	}
	keys, err := c.credentials(ctx, login.Token)
	if err == nil && login.NumUses == 0 {
		c.Core.AWSSessions.RememberLogin(id, keys.SessionToken)
	}
	return keys, err
}

func (c *call) credentials(ctx context.Context, token string) (*conclavev1.AwsApiCredentials, error) {
	c.token = token
	defer func() { c.token = "" }()
	return do[*conclavev1.AwsApiCredentials](ctx, c, core.Op{Verb: engine.Write, Path: awssession.CredentialsPath, Input: new(conclavev1.Nothing)})
}

// loginOf takes the role from the last segment of the ARN. An IAM path that begins with "auth/"
// replaces the default auth method.
func loginOf(form url.Values, defaultMethod string) (*conclavev1.LoginRequest, error) {
	for name := range form {
		if !slices.Contains(loginParameters, name) {
			return nil, fault.New(fault.Invalid, "the parameter %.32q is not supported; the policies of the role apply to the session", name)
		}
	}
	arn, token := roleARN.FindStringSubmatch(form.Get("RoleArn")), strings.TrimSpace(form.Get("WebIdentityToken"))
	if arn == nil || strings.HasSuffix(arn[1], "/") {
		return nil, fault.New(fault.Invalid, "RoleArn must have the form arn:aws:iam::%s:role/ROLE", account)
	}
	method, role := path.Split(arn[1])
	switch {
	case isForAWS(token):
		return nil, errAWSAudience
	case strings.HasPrefix(method, mount.Auth):
	case defaultMethod == "":
		return nil, fault.New(fault.Invalid, "the API has no default auth method; use the RoleArn arn:aws:iam::%s:role/auth/METHOD/ROLE", account)
	default:
		method = mount.Auth + defaultMethod + "/"
	}
	input, err := json.Marshal(map[string]string{"role": role, "jwt": token})
	return &conclavev1.LoginRequest{Path: method + "login", Input: input}, err
}

// isForAWS reports whether AWS is an audience of a JWT. The auth method rejects a malformed one.
func isForAWS(token string) bool {
	_, rest, _ := strings.Cut(token, ".")
	encoded, _, _ := strings.Cut(rest, ".")
	payload, _ := base64.RawURLEncoding.DecodeString(strings.TrimRight(encoded, "="))
	var claims map[string]json.RawMessage
	var audiences jwt.Audience
	return json.Unmarshal(payload, &claims) == nil && json.Unmarshal(claims["aud"], &audiences) == nil &&
		slices.ContainsFunc(audiences, awsAudience.MatchString)
}

func sessionARN(role, session string) string {
	return "arn:aws:sts::" + account + ":assumed-role/" + role + "/" + session
}

type callerIdentity struct {
	XMLName xml.Name `xml:"GetCallerIdentityResult"`
	ARN     string   `xml:"Arn"`
	UserID  string   `xml:"UserId"`
	Account string
}

func (c *call) getCallerIdentity(ctx context.Context) (*callerIdentity, error) {
	if err := c.authenticate(ctx, "sts"); err != nil {
		return nil, err
	}
	caller, err := c.caller(ctx)
	if err != nil {
		return nil, err
	}
	return &callerIdentity{ARN: sessionARN("conclave", caller.Name), UserID: caller.Id, Account: account}, nil
}

// caller verifies the parent token for an action that accesses no secret.
func (c *call) caller(ctx context.Context) (*conclavev1.AwsApiCaller, error) {
	return do[*conclavev1.AwsApiCaller](ctx, c, core.Op{Verb: engine.Read, Path: awssession.CallerPath, Input: new(conclavev1.Nothing)})
}

// stsCodes are the error codes that STS names differently.
var stsCodes = map[string]string{
	"AccessDeniedException": "AccessDenied", "UnrecognizedClientException": "AccessDenied", "InvalidParameterException": "ValidationError",
	"InvalidSignatureException": "SignatureDoesNotMatch", "ThrottlingException": "Throttling", "UnknownOperationException": "InvalidAction",
}

func (c *call) xmlResponse(out any, failure *exception) *conclavev1.RawResponse {
	type success struct {
		XMLName   xml.Name
		Result    any
		RequestID string `xml:"ResponseMetadata>RequestId"`
	}
	type rejection struct {
		XMLName   xml.Name
		Error     exception
		RequestID string `xml:"RequestId"`
	}
	response := &conclavev1.RawResponse{ContentType: "text/xml"}
	var document any = success{xml.Name{Space: stsNamespace, Local: c.action + "Response"}, out, c.ID}
	if failure != nil {
		e := *failure
		if code := stsCodes[e.Code]; code != "" {
			e.Code = code
		}
		if response.Status = e.status; e.Code == "AccessDenied" {
			response.Status = http.StatusForbidden
		}
		document = rejection{xml.Name{Space: stsNamespace, Local: "ErrorResponse"}, e, c.ID}
	}
	response.Body, _ = xml.Marshal(document) // the outputs have only strings
	return response
}
