package dsn

import (
	"strings"
	"testing"
)

// "§" stands for the password.
func TestPasswordsInOtherText(t *testing.T) {
	t.Parallel()
	const password = "example"
	for _, text := range []string{
		"password=§", "DB_PASSWORD=§ make", "mysql --password='§' shop", `PWD="§"`, "password = §",
		"cache:6380,password=§,ssl=True", `"c": "Password=§;User Id=app",`, "c=Pwd=§; Server=db", `<a c="Server=db;Password=§;"/>`,
		`<a url="jdbc:mysql://db/a?password=§&amp;ssl=true"/>`, `{"c":"host=db password=§","d":"e"}`,
		"dsn: app:§@tcp(db)/shop", "secret/app:§@/shop", "see mysql://app:§@tcp(db)/shop", "see postgres://app:§@/shop",
	} {
		found := Passwords(strings.Replace(text, "§", password, 1))
		if len(found) != 1 || found[0].Text != password || found[0].Start != strings.Index(text, "§") {
			t.Errorf("%s: %+v", text, found)
		}
	}
}

func TestTextsWithoutPasswords(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"postgres://app@/shop", "mysql://app@tcp(db:3306)/shop", "app@tcp(db:3306)/shop", "app:@/shop", "host=db password=''", "password=",
		"https://db:8200/users/a@b", "note: see @/shop", "mailto:a@b/c", "jdbc:oracle:thin:@//db/shop",
	} {
		if found, whole := Passwords(text), Split(text).Password(); found != nil || whole.Text != "" {
			t.Errorf("%s: %+v, %+v", text, found, whole)
		}
	}
}

func TestPasswordIsNoConnectionString(t *testing.T) {
	t.Parallel()
	for _, password := range []string{"K1:q@/#Z", "K%1:q@/Z", "K1:q@/Z?!"} {
		if p := Split(password); p.Form != 0 {
			t.Errorf("%s: %+v", password, p)
		}
	}
}

func TestPasswordThatResemblesAURL(t *testing.T) {
	t.Parallel()
	for _, password := range []string{"//a", "//a/b", "a://b"} {
		if got := Split("app:" + password + "@tcp(db)/shop").Password().Text; got != password {
			t.Errorf("got %q, want %q", got, password)
		}
	}
}

// Every request's path and fields are searched. Patterns allocate.
func TestOrdinaryTextRunsNoPattern(t *testing.T) {
	for _, text := range []string{"secret/data/web/shop", "oidc:alice@example.com", "https://localhost:8200/v1?list=true", "owner=web, password_policy=strong"} {
		if n := testing.AllocsPerRun(10, func() { Passwords(text) }); n != 0 {
			t.Errorf("%s: %v allocations", text, n)
		}
	}
}

// BenchmarkPasswords has the same speed at both sizes, because the time is linear.
func BenchmarkPasswords(b *testing.B) {
	for _, unit := range []string{"a/b ", "password=a;", `password='\'`, "pwd={", `pwd=\ `, "a:b@/ ", "a:b @x(", "://a:b@", "://a:/@/", "pwd=a;;"} {
		for name, size := range map[string]int{"16KiB": 16 << 10, "256KiB": 256 << 10} {
			text := strings.Repeat(unit, size/len(unit))
			b.Run(unit+"/"+name, func(b *testing.B) {
				b.SetBytes(int64(len(text)))
				for b.Loop() {
					Passwords(text)
				}
			})
		}
	}
}

func FuzzPasswords(f *testing.F) {
	for _, seed := range []string{"a://b:c@d?pwd=e#f", "mysql://a:b@tcp(c)/d?e", `a=b pwd='c\'d'`, "Driver=a;PWD={b}}}", "x a:b c@/d pwd=e"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		end := 0
		for _, p := range Passwords(text) {
			if p.Start < end || p.End <= p.Start || p.End > len(text) {
				t.Fatalf("%+v follows byte %d", p, end)
			}
			end = p.End
		}
	})
}
