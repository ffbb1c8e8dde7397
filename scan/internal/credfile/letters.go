package credfile

import "strings"

type byteClass uint8

const (
	uppercase byteClass = 1 << iota
	lowercase
	digit
	underscore
	delimiter
	operatorMark
	symbol
)

var classes = func() (table [256]byteClass) {
	for class, members := range map[byteClass]string{
		uppercase: "ABCDEFGHIJKLMNOPQRSTUVWXYZ", lowercase: "abcdefghijklmnopqrstuvwxyz", digit: "0123456789", underscore: "_",
		delimiter: " \t\n\"'`,;:=()[]{}<>/|\\", operatorMark: "=:<>|?!+-/%", symbol: "!@#$%^&*+",
	} {
		for _, c := range members {
			table[c] |= class
		}
	}
	return table
}()

func isWordByte(c byte) bool     { return classes[c]&(uppercase|lowercase|digit|underscore) != 0 }
func isOperatorByte(c byte) bool { return classes[c]&operatorMark != 0 }
func isQuote(c byte) bool        { return c == '"' || c == '\'' || c == '`' }

// followers has the letters that commonly follow each letter in English words.
var followers = [26]string{
	"bcdfgiklmnprstuvwxy", "aeijlorsuy", "acehiklortuy", "abdeilmorsuy", "abcdefgilmnopqrstvwxy", "aefilortuy", "aeghilnorsu", "aeiortu", "abcdefglmnoprstvxz",
	"aeosu", "aeins", "adeilostuy", "abeimopsu", "acdefgiklnopstuvy", "abcdfgiklmnoprstuvwx", "aehiloprstu", "lu", "acdegiklmnorstuvy",
	"acehiklmopqstuwy", "acehiloprstuy", "abcdegilmnprst", "aeio", "aehinors", "aeipt", "elmnopst", "aei",
}

// isGibberish reports whether many pairs of letters are rare in words, as in a generated password
// that happens to have no digit.
func isGibberish(v string) bool {
	pairs, rare := 0, 0
	for i := 1; i < len(v); i++ {
		if a, b := v[i-1], v[i]; isLetter(a) && isLetter(b) && !(isLower(a) && isUpper(b)) {
			if pairs++; strings.IndexByte(followers[a|0x20-'a'], b|0x20) < 0 {
				rare++
			}
		}
	}
	return rare >= 3 && 3*rare > pairs
}
