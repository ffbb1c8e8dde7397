package testidp

import (
	"crypto/rand"
	"net/http"
)

func reject(w http.ResponseWriter, code string) {
	http.Error(w, `{"error":"`+code+`"}`, http.StatusBadRequest)
}

func (p *Provider) isClient(r *http.Request) bool {
	client, secret, _ := r.BasicAuth()
	return client == p.Client && secret == p.Secret
}

func (p *Provider) authorizeDevice(w http.ResponseWriter, r *http.Request) {
	if !p.isClient(r) {
		reject(w, "invalid_client")
		return
	}
	code := rand.Text()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.devices["device-"+code] = "authorization_pending"
	answer(w, map[string]any{
		"device_code": "device-" + code, "user_code": code, "expires_in": 600, "interval": 1,
		"verification_uri": p.URL + "/confirm", "verification_uri_complete": p.URL + "/confirm?user_code=" + code,
	})
}

// confirmDevice confirms a code, or makes its polls fail with the parameter "error".
func (p *Provider) confirmDevice(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.devices["device-"+r.FormValue("user_code")] = r.FormValue("error")
	http.Redirect(w, r, "/done", http.StatusFound)
}

func (p *Provider) deviceToken(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	failure, known := p.devices[r.FormValue("device_code")]
	if failure == "" {
		delete(p.devices, r.FormValue("device_code"))
	}
	p.mu.Unlock()
	switch {
	case !known || !p.isClient(r):
		reject(w, "invalid_grant")
	case failure != "":
		reject(w, failure)
	default:
		p.issue(w, nil)
	}
}
