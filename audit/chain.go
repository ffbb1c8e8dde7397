package audit

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"golang.org/x/mod/sumdb/tlog"
)

// format is the version of the files. A node refuses to add to, and the verifier to judge, what a
// newer version wrote.
const format = 1

// maxLine bounds a record, and with it the memory that reading a log takes.
const maxLine = 1 << 20

// link is the beginning of a record's hash, in base64. It ties the next record to this one and lets
// the verifier name the first bad record; the strength against a forger is in the tree, which has
// the hashes in full.
type link [16]byte

func linkTo(leaf tlog.Hash) (l link) {
	base64.RawURLEncoding.Encode(l[:], leaf[:12])
	return l
}

// chain is what the next line of a log depends on.
type chain struct {
	node string
	tree tree
	last link
}

// The members that close each line. The leaf of the tree is the line up to the sum, which is the
// leaf's own link.
const (
	nodeMember = `,"node":"`
	numMember  = `","n":`
	prevMember = `,"prev":"`
	sumMember  = `,"sum":"`
	lineEnd    = `"}`
)

// seal ends a line with its place in the log. The line begins after a zero byte, which RFC 6962
// puts before a leaf.
func (c *chain) seal(b []byte) []byte {
	b = append(append(b, nodeMember...), c.node...)
	b = strconv.AppendUint(append(b, numMember...), c.tree.size, 10)
	b = append(append(append(b, prevMember...), c.last[:]...), '"')
	leaf := sha256.Sum256(b)
	c.tree.add(leaf)
	c.last = linkTo(leaf)
	b = append(append(b, sumMember...), c.last[:]...)
	return append(b, lineEnd+"\n"...)
}

// place is what the end of a line says.
type place struct {
	node      string
	n         uint64
	prev, sum link
	leaf      []byte // what the sum is made of
}

// parsePlace reads the end of a line, without the line feed.
func parsePlace(line []byte) (p place, ok bool) {
	rest, ok := bytes.CutSuffix(line, []byte(lineEnd))
	if !ok || !cutLink(&rest, sumMember, &p.sum) {
		return p, false
	}
	p.leaf = rest
	if rest, ok = bytes.CutSuffix(rest, []byte(`"`)); !ok || !cutLink(&rest, prevMember, &p.prev) {
		return p, false
	}
	i := bytes.LastIndex(rest, []byte(numMember))
	if i < 0 {
		return p, false
	}
	number := string(rest[i+len(numMember):])
	n, err := strconv.ParseUint(number, 10, 63)
	if err != nil || number != strconv.FormatUint(n, 10) {
		return p, false
	}
	j := bytes.LastIndex(rest[:i], []byte(nodeMember))
	if j < 0 {
		return p, false
	}
	p.n, p.node = n, string(rest[j+len(nodeMember):i])
	return p, validNode(p.node)
}

func cutLink(rest *[]byte, member string, l *link) bool {
	at := len(*rest) - len(l)
	if at < 0 {
		return false
	}
	head, ok := bytes.CutSuffix((*rest)[:at], []byte(member))
	copy(l[:], (*rest)[at:])
	*rest = head
	return ok
}

// validNode keeps to what needs no escape in a line, in a file name and in a checkpoint.
func validNode(id string) bool {
	for _, c := range []byte(id) {
		switch {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9', c == '-', c == '_', c == '.':
		default:
			return false
		}
	}
	return id != "" && len(id) <= 128
}

// follow takes a line in, or says what is wrong and with which record.
func (c *chain) follow(line []byte) *Finding {
	n := c.tree.size
	p, ok := parsePlace(line)
	leaf := tlog.RecordHash(p.leaf)
	switch {
	case !ok:
		return &Finding{Record: n, Reason: "damaged: not a valid audit log line"}
	case p.sum != linkTo(leaf):
		return &Finding{Record: n, Reason: "altered or damaged: checksum mismatch"}
	case p.node != c.node:
		return &Finding{Record: n, Reason: fmt.Sprintf("from the log of node %s", p.node)}
	case p.n > n:
		return &Finding{Record: n, Reason: fmt.Sprintf("missing: found record %d instead", p.n)}
	case p.n < n:
		return &Finding{Record: n, Reason: fmt.Sprintf("out of order: record %d is repeated here", p.n)}
	case p.prev != c.last:
		return &Finding{Record: max(n, 1) - 1, Reason: "altered with a recomputed checksum, or the next record was inserted: the hash chain is broken"}
	}
	c.tree.add(leaf)
	c.last = p.sum
	return nil
}

// header is the first line of a segment. It is a record like the others and a leaf of the tree, and
// has besides all it takes to go on from there: the edge of the tree before it.
type header struct {
	Format  int
	Time    time.Time
	Cluster string
	Tree    []tlog.Hash
	Node    string
	N       uint64
	Prev    string
}

func appendHeader(b []byte, now time.Time, cluster string, before *tree) []byte {
	b = strconv.AppendInt(append(b, `{"format":`...), format, 10)
	b = appendTime(append(b, `,"time":"`...), now)
	b = append(b, '"')
	b = appendMember(b, `,"cluster":`, cluster)
	b = append(b, `,"tree":[`...)
	for i, h := range before.edge {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(append(append(b, '"'), h.String()...), '"')
	}
	return append(b, ']')
}

// isHeader tells headers from records, which begin with their time.
func isHeader(line []byte) bool { return bytes.HasPrefix(line, []byte(`{"format":`)) }

// parseHeader returns the header and the chain before it.
func parseHeader(line []byte) (h header, before chain, err error) {
	if !isHeader(line) {
		return h, before, errNoHeader
	}
	// The version comes first and is read first: all that follows may be different in another one.
	digits, _, _ := bytes.Cut(line[len(`{"format":`):], []byte(","))
	if v, err := strconv.Atoi(string(digits)); err == nil && v > format {
		return h, before, errNewer(v)
	}
	if err := json.Unmarshal(line, &h); err != nil || h.Format != format || !validNode(h.Node) || len(h.Prev) != len(link{}) {
		return h, before, errNoHeader
	}
	before = chain{node: h.Node, tree: tree{size: h.N, edge: slices.Clone(h.Tree)}}
	copy(before.last[:], h.Prev)
	if !before.tree.sound() {
		return h, before, errNoHeader
	}
	return h, before, nil
}
