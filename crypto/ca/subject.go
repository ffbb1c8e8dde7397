package ca

import (
	"crypto/x509"
	"errors"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Role is what the holder of a certificate may act as.
type Role uint8

// The roles. The zero value is none.
const (
	Client   Role = iota + 1 // an application
	Operator                 // a person who runs the cluster
	Node                     // a member of the cluster
)

var roles = [...]string{Client: "client", Operator: "operator", Node: "node"}

func (r Role) String() string {
	if int(r) < len(roles) && r != 0 {
		return roles[r]
	}
	return "none"
}

// Subject is whom a certificate speaks for. Its text is the URI in the certificate:
//
//	conclave://CLUSTER/node/n1/17     a node and its incarnation
//	conclave://CLUSTER/operator/alice
//	conclave://CLUSTER/client/billing
type Subject struct {
	Cluster     string
	Role        Role
	Name        string
	Incarnation uint64 // of nodes only
}

const scheme = "conclave"

func (s Subject) String() string {
	u := scheme + "://" + s.Cluster + "/" + s.Role.String() + "/" + s.Name
	if s.Role == Node {
		u += "/" + strconv.FormatUint(s.Incarnation, 10)
	}
	return u
}

func (s Subject) uris() []*url.URL {
	return []*url.URL{{Scheme: scheme, Host: s.Cluster, Path: strings.TrimPrefix(s.String(), scheme+"://"+s.Cluster)}}
}

// parseSubject takes exactly what String returns, so that one subject has one spelling.
func parseSubject(uri string) (Subject, bool) {
	parts := strings.Split(uri, "/")
	if len(parts) < 5 || len(parts) > 6 {
		return Subject{}, false
	}
	s := Subject{Cluster: parts[2], Name: parts[4]}
	if i := slices.Index(roles[:], parts[3]); i > 0 {
		s.Role = Role(i)
	}
	if len(parts) == 6 {
		s.Incarnation, _ = strconv.ParseUint(parts[5], 10, 64)
	}
	return s, s.check() == nil && s.String() == uri
}

const (
	maxCluster = 63 // a label of a host name, because the URI's host must be one
	maxName    = 64
	maxHosts   = 64
)

func (s Subject) check() error {
	if err := checkCluster(s.Cluster); err != nil {
		return err
	}
	if s.Role < Client || s.Role > Node {
		return fault.New(fault.Invalid, "a certificate must be for a client, an operator or a node")
	}
	if !spelled(s.Name, maxName, "._-@") {
		return fault.New(fault.Invalid,
			"a name must have 1 to %d lowercase letters, digits and . _ - @, and start and end with a letter or digit", maxName)
	}
	if s.Role != Node && s.Incarnation != 0 {
		return fault.New(fault.Invalid, "only nodes have an incarnation")
	}
	return nil
}

func checkCluster(id string) error {
	if !spelled(id, maxCluster, "-") {
		return fault.New(fault.Invalid,
			"a cluster ID must have 1 to %d lowercase letters, digits and -, and start and end with a letter or digit", maxCluster)
	}
	return nil
}

// spelled reports whether s has only lower-case letters, digits and, between them, marks. One case
// alone exists, so no two subjects differ by it.
func spelled(s string, longest int, marks string) bool {
	if s == "" || len(s) > longest {
		return false
	}
	for i := range len(s) {
		alphanumeric := s[i] >= 'a' && s[i] <= 'z' || s[i] >= '0' && s[i] <= '9'
		inside := i > 0 && i < len(s)-1
		if !alphanumeric && !(inside && strings.IndexByte(marks, s[i]) >= 0) {
			return false
		}
	}
	return true
}

// Claims reports whether a certificate speaks of a Conclave cluster at all. Only its authority can
// tell whether that is true.
func Claims(c *x509.Certificate) bool {
	return slices.ContainsFunc(c.URIs, func(u *url.URL) bool { return strings.EqualFold(u.Scheme, scheme) })
}

// Identify returns whom a certificate speaks for. It does not verify the certificate: see Verify.
func Identify(c *x509.Certificate) (Subject, error) {
	ours := slices.DeleteFunc(slices.Clone(c.URIs), func(u *url.URL) bool { return u.Scheme != scheme })
	if c.IsCA || len(ours) != 1 {
		return Subject{}, errIdentity
	}
	s, ok := parseSubject(ours[0].String())
	if !ok {
		return Subject{}, errIdentity
	}
	return s, nil
}

var errIdentity = fault.New(fault.Unauthenticated,
	"the certificate contains no Conclave identity; use one issued by `conclave operator cert issue`")

// Verify checks a peer's chain, its own certificate first, against the roots at a time, and returns
// whom it speaks for. Host names play no part.
func Verify(chain []*x509.Certificate, roots *x509.CertPool, now time.Time) (Subject, error) {
	if len(chain) == 0 {
		return Subject{}, fault.New(fault.Unauthenticated, "a certificate is needed")
	}
	options := x509.VerifyOptions{
		Roots:         roots,
		Intermediates: x509.NewCertPool(),
		CurrentTime:   now,
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, c := range chain[1:] {
		options.Intermediates.AddCert(c)
	}
	if _, err := chain[0].Verify(options); err != nil {
		return Subject{}, fault.Wrap(err, fault.Unauthenticated, "%s", refusal(err))
	}
	return Identify(chain[0])
}

func refusal(err error) string {
	if e, ok := errors.AsType[x509.CertificateInvalidError](err); ok && e.Reason == x509.Expired {
		return "the certificate has expired or is not valid yet; renew it, and check the clocks of both machines"
	}
	return "the certificate was not issued by this cluster's CA"
}

func authorityURI(cluster string) []*url.URL {
	return []*url.URL{{Scheme: scheme, Host: cluster, Path: "/authority"}}
}

func authorityCluster(c *x509.Certificate) (string, bool) {
	if !c.IsCA || len(c.URIs) != 1 {
		return "", false
	}
	cluster := c.URIs[0].Host
	return cluster, checkCluster(cluster) == nil && c.URIs[0].String() == authorityURI(cluster)[0].String()
}

// addHosts gives a node's certificate its host names. No other role has any: its holder could pose
// as a node towards tools that check nothing else.
func addHosts(c *x509.Certificate, t Terms) error {
	if len(t.Hosts) > 0 && t.Subject.Role != Node {
		return fault.New(fault.Invalid, "only a node certificate can have host names")
	}
	var err error
	c.DNSNames, c.IPAddresses, err = parseHosts(t.Hosts)
	return err
}

// CheckHosts reports whether the certificate of a node can have these host names and IP addresses
// besides those that it has anyway.
func CheckHosts(hosts []string) error {
	if most := maxHosts - 8; len(hosts) > most {
		return fault.New(fault.Invalid, "at most %d names are allowed", most)
	}
	_, _, err := parseHosts(hosts)
	return err
}

// Covers reports whether a certificate has all of these host names and IP addresses.
func Covers(c *x509.Certificate, hosts []string) bool {
	return !slices.ContainsFunc(hosts, func(host string) bool { return c.VerifyHostname(host) != nil })
}

func parseHosts(hosts []string) (names []string, addresses []net.IP, err error) {
	if len(hosts) > maxHosts {
		return nil, nil, fault.New(fault.Invalid, "a certificate can have at most %d host names", maxHosts)
	}
	for _, host := range hosts {
		if ip, err := netip.ParseAddr(host); err == nil && ip.Zone() == "" {
			addresses = append(addresses, ip.Unmap().AsSlice())
		} else if name := strings.ToLower(host); validHost(name) {
			names = append(names, name)
		} else {
			return nil, nil, fault.New(fault.Invalid, "%.80q is neither an IP address nor a host name without wildcards", host)
		}
	}
	return names, addresses, nil
}

func validHost(name string) bool {
	for label := range strings.SplitSeq(name, ".") {
		if !spelled(label, 63, "-_") {
			return false
		}
	}
	return len(name) <= 253
}
