package render

import "encoding/json"

// certificate is what templates see of a TLS certificate, with the names of consul-template.
type certificate struct {
	Cert    string   `json:"certificate"`
	Key     string   `json:"private_key"`
	CA      string   `json:"issuing_ca"`
	CAChain []string `json:"ca_chain"`
}

// Data lets a template use .Data.Cert as well as .Cert.
func (c *certificate) Data() *certificate { return c }

func (e *execution) pkiCert(path string, arguments ...string) (*certificate, error) {
	q, err := queryOf(path, arguments)
	if err != nil {
		return nil, err
	}
	q.Verb = "write" // also without arguments
	r := e.source(q)
	if r == nil {
		return nil, nil
	}
	c := new(certificate)
	if json.Unmarshal([]byte(r.Data), c) != nil || c.Cert == "" {
		return nil, safe("the response has no certificate: use a path such as pki/issue/ROLE")
	}
	// Templates print the fields one after the other, so each ends its last line.
	for _, field := range []*string{&c.Cert, &c.Key, &c.CA} {
		*field = WithLineEnd(*field)
	}
	for i := range c.CAChain {
		c.CAChain[i] = WithLineEnd(c.CAChain[i])
	}
	return c, nil
}

// WithLineEnd ends the last line of a text that is not empty.
func WithLineEnd(text string) string {
	if text == "" || text[len(text)-1] == '\n' {
		return text
	}
	return text + "\n"
}
