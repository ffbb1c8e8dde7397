// Package dsntest has the connection strings for all tests of code that looks for their passwords.
// The MySQL and PostgreSQL drivers say what each password is. Nothing connects.
package dsntest

import (
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// Case is a connection string.
type Case struct {
	Text string
	// Password is what the driver has parsed, and Spelled is how Text has it, without quotes.
	Password, Spelled string
	// Head and Tail are the random letters and digits with which the password begins and ends.
	Head, Tail string
}

// Shows reports whether an output has either end of the password.
func (c Case) Shows(output string) bool {
	return strings.Contains(output, c.Head) || strings.Contains(output, c.Tail)
}

// A form has "§" for the password, and "user" for one of users.
type form struct {
	text  string
	spell func(password string) string
	parse func(text string) (password string, err error)
}

var forms = []form{
	{"user:§@tcp(127.0.0.1:3306)/shop", unchanged, mysqlPassword},
	{"user:§@tcp(localhost)/?parseTime=true&loc=Europe%2FBerlin", unchanged, mysqlPassword},
	{"user:§@tcp6([::1]:3306)/shop?tls=skip-verify", unchanged, mysqlPassword},
	{"user:§@(127.0.0.1:3306)/", unchanged, mysqlPassword},
	{"user:§@/shop", unchanged, mysqlPassword},
	{"user:§@tcp/shop?charset=utf8mb4", unchanged, mysqlPassword},
	{"user:§@unix(/run/mysqld/mysqld.sock)/shop", unchanged, mysqlPassword},
	{"user:§@cloudsql(project:region:db)/shop", unchanged, mysqlPassword},
	{"mysql://app:§@tcp(127.0.0.1:3306)/shop?multiStatements=true", percent, migratePassword},
	{"mysql://app:§@tcp(127.0.0.1:3306)/shop", escaping("%+ "), migratePassword},
	{"postgres://app:§@127.0.0.1:5432/shop?sslmode=disable", percent, pgxPassword},
	{"postgresql://app:§@[::1]:5432,localhost:5433/shop", escaping("%/@ "), pgxPassword},
	{"postgres://app:§@/shop?host=/run/postgresql", percent, pgxPassword},
	{"postgres://localhost/shop?user=app&password=§&sslmode=disable", percent, pgxPassword},
	{"postgresql://app@localhost/shop?password=§", escaping("%&= "), pgxPassword},
	{"host=localhost user=app password=§ dbname=shop", backslashes(` '\`), pgxPassword},
	{"password=§ host=localhost", backslashes(` '\`), pgxPassword},
	{"host=localhost password='§' sslmode=disable", backslashes(`'\`), pgxPassword},
	{"host = localhost\tpassword = '§'", backslashes(`'\`), pgxPassword},
}

var users = []string{"app", "shop_api", "app.v2", "app@server"}

func unchanged(password string) string { return password }

func percent(password string) string {
	return strings.ReplaceAll(url.QueryEscape(password), "+", "%20")
}

func escaping(characters string) func(string) string { return replacing(characters, percent) }

func backslashes(characters string) func(string) string {
	return replacing(characters, func(c string) string { return `\` + c })
}

func replacing(characters string, with func(string) string) func(string) string {
	var pairs []string
	for _, c := range characters {
		pairs = append(pairs, string(c), with(string(c)))
	}
	return strings.NewReplacer(pairs...).Replace
}

func mysqlPassword(text string) (string, error) {
	c, err := mysql.ParseDSN(text)
	if err != nil {
		return "", err
	}
	return c.Passwd, nil
}

// migratePassword follows golang-migrate's urlToMySQLConfig.
func migratePassword(text string) (string, error) {
	password, err := mysqlPassword(strings.TrimPrefix(text, "mysql://"))
	if err != nil {
		return "", err
	}
	return url.QueryUnescape(password)
}

func pgxPassword(text string) (string, error) {
	c, err := pgconn.ParseConfig(text)
	if err != nil {
		return "", err
	}
	return c.Password, nil
}

// Punctuation is all of ASCII's, a space, and a letter outside ASCII.
const Punctuation = " !\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~é"

// Cases returns each form with a plain password, with each of the characters inside its password,
// and with random sequences of them.
func Cases(t testing.TB, characters string) (all []Case) {
	t.Helper()
	random, alphabet := rand.New(rand.NewPCG(testsize.Seed(t), 0)), strings.Split(characters, "")
	middles := append([]string{""}, alphabet...)
	for range testsize.Rounds(1500, 40) {
		middle := ""
		for range 2 + random.IntN(5) {
			middle += alphabet[random.IntN(len(alphabet))] + word(random)[:random.IntN(3)]
		}
		if !strings.Contains(middle, "://") { // which can make a MySQL data source name a valid URL
			middles = append(middles, middle)
		}
	}
	for _, middle := range middles {
		for _, f := range forms {
			c := Case{Head: word(random), Tail: word(random)}
			password, text := c.Head+middle+c.Tail, f.text
			if rest, hasUser := strings.CutPrefix(text, "user:"); hasUser {
				text = users[random.IntN(len(users))] + ":" + rest
			}
			c.Spelled = f.spell(password)
			c.Text = strings.Replace(text, "§", c.Spelled, 1)
			var err error
			if c.Password, err = f.parse(c.Text); err != nil || c.Password != password {
				t.Fatalf("the driver reads %q in %s: %v", c.Password, c.Text, err)
			}
			all = append(all, c)
		}
	}
	return all
}

// word alternates letters and digits, so that it never looks like a placeholder.
func word(random *rand.Rand) string {
	const letters, digits = "bdfghjkmnpqrtvwzBDFGHJKMNPQRTVWZ", "23456789"
	var b []byte
	for range 4 {
		b = append(b, letters[random.IntN(len(letters))], digits[random.IntN(len(digits))])
	}
	return string(b)
}
