package address

import (
	"errors"
	"net/url"
	"regexp"
	"strings"
)

// URL is the address of one server, or of several with the same settings.
type URL struct {
	Scheme string        // in lower case
	User   *url.Userinfo // nil without credentials
	Hosts  []string      // at least one; the host, the port or both may be missing
	Path   string        // as written: empty, or with a leading slash
	Query  string        // as written: empty, or with a leading question mark
	// Ambiguous is set for a URL such as amqp://u:a@b/c@d, which is valid, but may have been
	// meant with the password "a@b/c". Refuse it, or show neither Hosts nor Path.
	Ambiguous bool
}

const escapeHint = "in a user name, password or path, write @ as %40, / as %2F and % as %25"

// ErrAmbiguous means that it is unclear where the password of a URL ends.
var ErrAmbiguous = errors.New("the URL has an @ after a /; " + escapeHint)

var (
	errScheme    = errors.New("the address does not start with the expected scheme and ://")
	errHost      = errors.New("a host is not of the form host or host:port; credentials come first, as user:password@host")
	errEscape    = errors.New("the URL has an invalid percent escape; " + escapeHint)
	errParameter = errors.New("the URL's parameters must follow a ? and be separated by &")
	errDifferent = errors.New("the URLs of a list may differ only in host and port")
)

var (
	urlScheme = regexp.MustCompile(`(?i)^(?:jdbc:)?([a-z][a-z0-9+]*)://`)
	hostPort  = regexp.MustCompile(`^(\[[0-9a-fA-F:.]+(%[\w.-]+)?\]|[\pL\pN_.~%-]*)(:\d{0,5})?$`)
	// After one of these parameters, an @ does not end the credentials.
	knownParameter = regexp.MustCompile(`[?&](user|password|host|dbname|options|application_name|ssl[a-z]+|[a-z]+file)=`)
	plausibleTail  = regexp.MustCompile(`^/[^/:,?#]*(\?[\w.]+=.*)?$`)
)

func cutScheme(s string) (scheme, rest string) {
	m := urlScheme.FindStringSubmatch(s)
	if m == nil {
		return "", s
	}
	return strings.ToLower(m[1]), s[len(m[0]):]
}

// ParseURL trims and parses a URL. It accepts comma-separated hosts, a list of URLs that
// differ only in the host, and any unescaped character but / and % in the password.
func ParseURL(s string) (URL, error) {
	scheme, rest := cutScheme(Trim(s))
	if scheme == "" {
		return URL{}, errScheme
	}
	separator := regexp.MustCompile(`(?i)["']?[,;\s]+["']?` + regexp.QuoteMeta(scheme) + `://`)
	var first URL
	for i, part := range separator.Split(rest, -1) {
		u, err := parseOne(part)
		switch {
		case err != nil:
			return URL{}, err
		case i == 0:
			first = u
		case u.User.String() != first.User.String() || u.Query != first.Query ||
			strings.TrimPrefix(u.Path, "/") != strings.TrimPrefix(first.Path, "/"):
			return URL{}, errDifferent
		default:
			first.Hosts = append(first.Hosts, u.Hosts...)
		}
	}
	first.Scheme = scheme
	return first, nil
}

// parseOne parses what follows the scheme.
func parseOne(s string) (u URL, err error) {
	head := s
	if at := knownParameter.FindStringIndex(s); at != nil {
		head = s[:at[0]]
	}
	authority, tail := splitBefore(head, "/")
	u.Ambiguous = strings.Contains(tail, "@")
	if u.Ambiguous && !plausibleTail.MatchString(tail) {
		return URL{}, ErrAmbiguous
	}
	if at := strings.LastIndexByte(authority, '@'); at >= 0 {
		if u.User, err = parseUser(s[:at]); err != nil {
			return URL{}, err
		}
		s = s[at+1:]
	}
	s, u.Query = splitBefore(s, "?")
	s, u.Path = splitBefore(s, "/")
	if HasPassword(u.Path) {
		return URL{}, errParameter
	}
	if u.Hosts, err = Hosts(s); err != nil && u.Ambiguous {
		err = ErrAmbiguous
	}
	return u, err
}

func splitBefore(s, separator string) (before, rest string) {
	before, _, _ = strings.Cut(s, separator)
	return before, s[len(before):]
}

func parseUser(s string) (*url.Userinfo, error) {
	name, password, hasPassword := strings.Cut(s, ":")
	name, nameErr := url.PathUnescape(name)
	password, passwordErr := url.PathUnescape(password)
	switch {
	case nameErr != nil || passwordErr != nil:
		return nil, errEscape
	case hasPassword:
		return url.UserPassword(name, password), nil
	}
	return url.User(name), nil
}

// Hosts splits and trims a comma-separated list of host or host:port. Empty entries are
// kept, because they mean the default host to some drivers.
func Hosts(list string) ([]string, error) {
	hosts := strings.Split(Trim(list), ",")
	for i := range hosts {
		if hosts[i] = Trim(hosts[i]); !hostPort.MatchString(hosts[i]) {
			return nil, errHost
		}
	}
	return hosts, nil
}

// WithHost formats the URL for a driver, including the password.
func (u URL) WithHost(host string) string {
	if u.User != nil {
		host = u.User.String() + "@" + host
	}
	return u.Scheme + "://" + host + u.Path + u.Query
}
