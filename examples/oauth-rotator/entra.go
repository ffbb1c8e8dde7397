package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
)

// entra manages client secrets with Microsoft Graph. Replace this file for another provider.
type entra struct {
	tokenURL, graphURL string
	// id and secret are the service's own credentials.
	id, secret string
}

// password describes a client secret. Its hint is the first three characters.
type password struct{ KeyID, DisplayName, Hint string }

var errInvalidClient = errors.New("the token endpoint rejects the client secret")

// token makes a client_credentials request (RFC 6749, section 4.4).
func (e *entra) token(ctx context.Context, id, secret string) (string, error) {
	form := url.Values{"grant_type": {"client_credentials"}, "client_id": {id}, "client_secret": {secret}, "scope": {e.graphURL + "/.default"}}
	var out struct {
		Token string `json:"access_token"`
		Error string `json:"error"`
	}
	header := http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}
	err := send(ctx, http.MethodPost, e.tokenURL, header, strings.NewReader(form.Encode()), &out)
	switch {
	case out.Error == "invalid_client":
		return "", errInvalidClient
	case err == nil && out.Token == "":
		return "", errors.New("the token endpoint returned no token")
	}
	return out.Token, err
}

// add creates another client secret. The existing ones stay valid.
func (e *entra) add(ctx context.Context, client, name string) (string, error) {
	var out struct{ SecretText string }
	err := e.graph(ctx, http.MethodPost, client, "/addPassword", map[string]any{"passwordCredential": map[string]string{"displayName": name}}, &out)
	return out.SecretText, err
}

// remove deletes the client secrets that match.
func (e *entra) remove(ctx context.Context, client string, matches func(password) bool) error {
	var app struct{ PasswordCredentials []password }
	err := e.graph(ctx, http.MethodGet, client, "", nil, &app)
	for _, p := range app.PasswordCredentials {
		if err == nil && matches(p) {
			err = e.graph(ctx, http.MethodPost, client, "/removePassword", map[string]string{"keyId": p.KeyID}, nil)
		}
	}
	return err
}

func (e *entra) graph(ctx context.Context, method, client, action string, in, out any) error {
	token, err := e.token(ctx, e.id, e.secret)
	if err != nil {
		return fmt.Errorf("the service's own login: %w", err)
	}
	var body []byte
	if in != nil {
		body, _ = json.Marshal(in) // maps of strings always encode
	}
	header := http.Header{"Authorization": {"Bearer " + token}, "Content-Type": {"application/json"}}
	return send(ctx, method, e.graphURL+"/v1.0/applications(appId='"+url.PathEscape(client)+"')"+action, header, bytes.NewReader(body), out)
}

// send also decodes the body of an error.
func send(ctx context.Context, method, address string, header http.Header, body io.Reader, out any) error {
	request, err := http.NewRequestWithContext(ctx, method, address, body)
	if err != nil {
		return err
	}
	request.Header = header
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if out != nil {
		err = json.NewDecoder(response.Body).Decode(out)
	}
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("%s %s: status %d", method, address, response.StatusCode)
	}
	return err
}
