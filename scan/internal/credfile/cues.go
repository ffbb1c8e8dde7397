package credfile

import (
	"strings"
	"sync"
)

// cues finds any of some lowercase words, in either case, with one table lookup for most bytes. It
// keeps the heuristics away from most of a text.
type cues struct {
	// words are grouped by five bits of their first byte.
	words [32][]string
	// starts has the first three bytes of each word, with five bits of each.
	starts [1 << 15]bool
}

const secretWords = "pass,pw,psk,secret,key,token,auth,cred,salt,cookie,community,encrypt"

var (
	nameCues = lazyCues(secretWords)
	lineCues = lazyCues(secretWords + `, -p, -a , -w , -k ,"-p,"-a",snmp,add_user,createuser,com2sec,monitor ,login=,identified,bearer ,basic `)
	// codeCues covers the functions of takesPassword.
	codeCues = lazyCues(secretWords + ", -p, -a ,identified,bearer ,basic,login,sign(,signin,signed,verify(,jwt,bind(,bind_s,connect,mysql,pdo(,ftp,smtp,hmac,begin(," +
		"chararray,user(,admin,bcrypt,fernet,sequelize,newstatic,newinstance,directoryentry,datasource")
)

func lazyCues(list string) func() *cues {
	return sync.OnceValue(func() *cues { return newCues(list) })
}

func newCues(list string) *cues {
	c := new(cues)
	for w := range strings.SplitSeq(list, ",") {
		c.words[w[0]&31] = append(c.words[w[0]&31], w)
		for third := range byte(32) {
			if len(w) == 2 || w[2]&31 == third {
				c.starts[int(w[0]&31)<<10|int(w[1]&31)<<5|int(third)] = true
			}
		}
	}
	return c
}

// index returns the offset of the first cue, or the length of the text.
func (c *cues) index(text string) int {
	var window uint
	for i := range len(text) {
		if window = window<<5 | uint(text[i]&31); c.starts[window%(1<<15)] && i >= 2 && c.begins(text[i-2:]) {
			return i - 2
		}
	}
	if n := len(text) - 2; n >= 0 && c.starts[window<<5%(1<<15)] && c.begins(text[n:]) {
		return n
	}
	return len(text)
}

func (c *cues) begins(text string) bool {
	for _, w := range c.words[text[0]&31] {
		if len(w) <= len(text) && w[len(w)-1] == text[len(w)-1]|0x20 && strings.EqualFold(w, text[:len(w)]) {
			return true
		}
	}
	return false
}

// nextLine returns the line of the next cue. Both offsets are the end of the text if there is none.
func (c *cues) nextLine(text string, from int) (start, end int) {
	i := from + c.index(text[from:])
	if i == len(text) {
		return i, i
	}
	return from + strings.LastIndexByte(text[from:i], '\n') + 1, i + lengthUpTo(text[i:], "\n")
}

// mentionsSecret is a fast test that every name of a credential passes.
func mentionsSecret(text string) bool { return nameCues().index(text) < len(text) }
