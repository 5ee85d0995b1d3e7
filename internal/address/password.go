package address

import (
	"net/url"
	"regexp"
	"slices"
	"strings"
)

var (
	secretSetting = regexp.MustCompile(`(?i)^[\w.%-]*(pass(word|wd)?|pwd|secret|token|[._]key|mechanismproperties)\s*=`)
	keywordPair   = regexp.MustCompile(`^\s*\w+\s*=\s*('(\\.|[^\\'])*'|(\\.|[^\s\\'])*)(\s+|$)`)
)

// WithoutPassword returns an address of the same database and user that can be shown. ok is false if it is unclear
// which part of the address is secret.
func WithoutPassword(s string) (_ string, ok bool) {
	s = Trim(s)
	kind := Detect(s)
	scheme, rest := cutScheme(s)
	switch {
	case kind == KindSQLite:
		path, query := splitBefore(s, "?")
		return unlessSecret(path + withoutSecretParameters(query))
	case kind == KindMySQL && mysqlNetwork.MatchString(rest):
		return mysqlWithoutPassword(rest)
	case kind == KindPostgres && scheme == "":
		return keywordsWithoutPassword(s)
	}
	u, err := ParseURL(s)
	if err != nil || u.Ambiguous {
		return "", false
	}
	if u.User != nil {
		u.User = url.User(u.User.Username())
	}
	u.Query = withoutSecretParameters(u.Query)
	return unlessSecret(u.WithHost(strings.Join(u.Hosts, ",")))
}

func unlessSecret(s string) (_ string, ok bool) {
	if passwordSetting.MatchString(s) {
		return "", false
	}
	return s, true
}

// withoutSecretParameters takes a URL.Query.
func withoutSecretParameters(query string) string {
	kept := slices.DeleteFunc(strings.Split(strings.TrimPrefix(query, "?"), "&"), secretSetting.MatchString)
	return strings.TrimSuffix("?"+strings.Join(kept, "&"), "?")
}

// mysqlWithoutPassword splits a DSN as the driver does: at its last slash, and at the last @ before that.
func mysqlWithoutPassword(dsn string) (_ string, ok bool) {
	slash := strings.LastIndexByte(dsn, '/')
	if slash < 0 || strings.Contains(dsn[slash:], "@") {
		return "", false
	}
	server := dsn[:slash]
	if at := strings.LastIndexByte(server, '@'); at >= 0 {
		user, _ := splitBefore(server[:at], ":")
		server = user + server[at:]
	}
	database, query := splitBefore(dsn[slash:], "?")
	return unlessSecret(server + database + withoutSecretParameters(query))
}

func keywordsWithoutPassword(dsn string) (_ string, ok bool) {
	var kept []string
	for dsn != "" {
		pair := keywordPair.FindString(dsn)
		if pair == "" {
			return "", false
		}
		dsn = dsn[len(pair):]
		if pair = strings.TrimSpace(pair); !secretSetting.MatchString(pair) {
			kept = append(kept, pair)
		}
	}
	return unlessSecret(strings.Join(kept, " "))
}
