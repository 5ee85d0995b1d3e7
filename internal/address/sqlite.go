package address

import (
	"errors"
	"net/url"
	"os"
	"regexp"
	"strings"
)

// File is the address of a SQLite database.
type File struct {
	Path string
	// Settings are the parameters and pragmas, in lower case and without a leading
	// underscore. Their values may be secret.
	Settings map[string]string
	// Literal is set if the address is not a plain path, but a file has exactly that name.
	// Path is then that name.
	Literal bool
}

var (
	sqliteScheme = regexp.MustCompile(`(?i)^(?:jdbc:)?(sqlite3?|file):(//)?`)
	dataSource   = regexp.MustCompile(`(?i)(^|;)\s*(data ?source|filename)\s*=`)
	parameters   = regexp.MustCompile(`\?\w+=`)
	drivePath    = regexp.MustCompile(`^/[a-zA-Z]:[/\\]`)
	assignedFile = regexp.MustCompile(`^(export )?[A-Z_]+=`)
)

// SQLite reads a path, a sqlite: or file: URL, or a .NET connection string.
func SQLite(s string) (File, error) {
	f, err := parseFile(Trim(s))
	if err != nil || f.Path != s {
		if info, err := os.Stat(s); err == nil && !info.IsDir() {
			return File{Path: s, Literal: true}, nil
		}
	}
	return f, err
}

func parseFile(s string) (f File, err error) {
	f = File{Path: s, Settings: map[string]string{}}
	if dataSource.MatchString(s) {
		f.readConnectionString(s)
	} else if at := parameters.FindStringIndex(s); at != nil {
		f.Path = s[:at[0]]
		if err := f.readQuery(s[at[0]+1:]); err != nil {
			return File{}, err
		}
	}
	if f.Path, err = cutFileScheme(f.Path); err != nil {
		return File{}, err
	}
	switch {
	case f.Path == "":
		return File{}, errors.New(`the path is empty; ":memory:" is a database in memory`)
	case Detect(s) != KindSQLite || Detect(f.Path) != KindSQLite:
		return File{}, errors.New("the address is that of a server, not a file; use postgres.Open or mysql.Open")
	case strings.ContainsAny(f.Path[:1], `"'`) || strings.HasSuffix(f.Path, `"`):
		return File{}, errors.New("the path has an unmatched quote; remove it")
	case assignedFile.MatchString(f.Path):
		return File{}, errors.New("the path is preceded by a name and =; remove them, or start the path with ./ if they are part of it")
	}
	return f, nil
}

func cutFileScheme(s string) (string, error) {
	m := sqliteScheme.FindStringSubmatch(s)
	if m == nil {
		return s, nil
	}
	path, err := url.PathUnescape(s[len(m[0]):])
	isFile, slashes := strings.EqualFold(m[1], "file"), m[2] != ""
	switch {
	case err != nil:
		return "", errEscape
	case path == "/:memory:" || drivePath.MatchString(path) || strings.HasPrefix(path, "/./"):
		return path[1:], nil
	case isFile && slashes && strings.HasPrefix(path, "localhost/"):
		return strings.TrimPrefix(path, "localhost"), nil
	case !isFile && slashes && strings.LastIndexByte(path, '/') == 0:
		return "", errors.New("sqlite:///name is relative in some libraries and absolute in others; write sqlite:name or sqlite:/name")
	}
	return path, nil
}

func (f *File) readConnectionString(s string) {
	for pair := range strings.SplitSeq(s, ";") {
		name, value, _ := strings.Cut(pair, "=")
		if dataSource.MatchString(pair) {
			f.Path = Trim(value)
		} else if Trim(pair) != "" {
			f.set(name, value)
		}
	}
}

func (f *File) readQuery(query string) error {
	for pair := range strings.SplitSeq(strings.TrimSuffix(query, "&"), "&") {
		pair, err := url.QueryUnescape(pair)
		if err != nil {
			return errEscape
		}
		if pragma, ok := strings.CutPrefix(pair, "_pragma="); ok {
			pair = strings.Replace(strings.TrimSuffix(pragma, ")"), "(", "=", 1)
		}
		name, value, _ := strings.Cut(pair, "=")
		f.set(name, value)
	}
	return nil
}

func (f *File) set(name, value string) {
	name = strings.ReplaceAll(strings.TrimPrefix(Trim(name), "_"), " ", "_")
	f.Settings[strings.ToLower(name)] = strings.ToLower(Trim(value))
}
