//go:build linux

package issuers

import (
	"crypto/rand"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"
)

const deviceProvider = `import Provider from "oidc-provider";
const issuer = new URL(process.env.ISSUER);
new Provider(issuer.origin, {
  features: { deviceFlow: { enabled: true } },
  clients: [{
    client_id: "conclave", client_secret: process.env.CLIENT_SECRET,
    grant_types: ["urn:ietf:params:oauth:grant-type:device_code"], response_types: [], redirect_uris: [],
  }],
}).listen(issuer.port, issuer.hostname);
`

// DeviceProvider is oidc-provider with the device flow, and the client "conclave".
type DeviceProvider struct {
	*Server
	URL, Secret string
}

// Device downloads and starts a DeviceProvider.
func Device(t testing.TB) *DeviceProvider {
	secret := rand.Text() + awkward
	s := startProvider(t, deviceProvider, "CLIENT_SECRET="+secret)
	return &DeviceProvider{s, "http://" + s.Address, secret}
}

var (
	formAction  = regexp.MustCompile(`<form[^>]* action="([^"]+)"`)
	hiddenInput = regexp.MustCompile(`type="hidden" name="([^"]+)" value="([^"]*)"`)
)

// Confirm opens a verification page, and submits the provider's forms as a user would.
func (p *DeviceProvider) Confirm(page, user string) {
	jar, err := cookiejar.New(nil)
	p.must(err)
	browser, text := &http.Client{Jar: jar, Timeout: time.Minute}, ""
	response, err := browser.Get(page)
	for range 8 {
		p.must(err)
		body, _ := io.ReadAll(response.Body)
		p.must(response.Body.Close())
		text = string(body)
		action := formAction.FindStringSubmatch(text)
		if action == nil {
			break
		}
		form := url.Values{"login": {user}, "password": {"any"}}
		for _, input := range hiddenInput.FindAllStringSubmatch(text, -1) {
			form.Set(input[1], html.UnescapeString(input[2]))
		}
		response, err = browser.PostForm(html.UnescapeString(action[1]), form)
	}
	if !strings.Contains(text, "Sign-in Success") {
		p.t.Fatalf("the provider did not confirm the code:\n%s", text)
	}
}
