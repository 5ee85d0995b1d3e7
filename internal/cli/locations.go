package cli

import (
	"cmp"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/internal/address"
)

// location names a set of gocap tables.
type location struct {
	service                 string // empty if the database has no name
	address, schema, prefix string
	create                  bool // a missing SQLite file may be created
	// lazy is for one of several databases: opening it does not connect, and no wait for a lock
	// outlasts a context by much.
	lazy bool
}

// locationFlags holds the global flags that say where the tables are.
type locationFlags struct {
	addresses, schemas, prefixes listFlag
	service                      onceFlag
}

var (
	serviceName = regexp.MustCompile(`^[\pL\pN][\pL\pN_.-]{0,62}$`)
	reservedKey = regexp.MustCompile(`(?i)^(datasource|filename|(ssl)?password|pwd)$`)
	urlStart    = regexp.MustCompile(`(?i)^([\w+:]+://|(sqlite3?|file):)`)
	keywordList = regexp.MustCompile(`(?i)^(\w+|data source)=`)
)

// cutName splits NAME=ADDRESS. What is an address as a whole, such as "host=db user=shop" or an
// existing file, has no name.
func cutName(text string) (name, rest string) {
	name, rest, found := strings.Cut(strings.TrimSpace(text), "=")
	switch {
	case !found, !serviceName.MatchString(name), reservedKey.MatchString(name), isFile(text):
		return "", text
	case urlStart.MatchString(rest), keywordList.MatchString(rest):
		return name, rest
	case address.Detect(text) == address.KindPostgres, strings.Contains(rest, ";") && strings.Contains(rest, "="):
		return "", text
	}
	return name, rest
}

func isFile(text string) bool {
	file, err := address.SQLite(text)
	if err == nil {
		_, err = os.Stat(file.Path)
	}
	return err == nil
}

// splitDatabases splits GOCAP_DB into lines, and a line into words if each is NAME=ADDRESS. An
// address without a name stays whole.
func splitDatabases(text string) (entries []string) {
	unnamed := func(entry string) bool {
		name, _ := cutName(entry)
		return name == ""
	}
	partOfAddress := func(word string) bool {
		name, rest := cutName(word)
		return name == "" || keywordList.MatchString(rest)
	}
	for line := range strings.Lines(strings.ReplaceAll(text, "\r", "\n")) {
		if words := strings.Fields(line); slices.ContainsFunc(words, partOfAddress) {
			entries = append(entries, strings.TrimSpace(line))
		} else {
			entries = append(entries, words...)
		}
	}
	if unnamed(text) && (len(entries) < 2 || slices.ContainsFunc(entries, unnamed)) {
		return []string{text}
	}
	return entries
}

// locations combines the global flags with the environment. It returns at least one, whose address
// is empty if no database is given. Its errors quote no address.
func (a *app) locations() (all []location, err error) {
	entries := []string(a.where.addresses)
	if len(entries) == 0 {
		entries = splitDatabases(a.env.Getenv("GOCAP_DB"))
	}
	for i, entry := range entries {
		var loc location
		loc.service, loc.address = cutName(entry)
		switch {
		case loc.service == "" && len(entries) > 1:
			return nil, exitf(ExitUsage, "database %d of %d has no name; give each as NAME=ADDRESS, such as orders=postgres://localhost/orders or user=sqlite:user.db",
				i+1, len(entries))
		case loc.service != "" && loc.address == "":
			return nil, exitf(ExitUsage, "the address of database %s is empty", loc.service)
		case indexOf(all, loc.service) >= 0:
			return nil, exitf(ExitUsage, "two databases are named %s", loc.service)
		}
		all = append(all, loc)
	}
	schemas, err := a.perService(all, "--schema", a.where.schemas, "GOCAP_SCHEMA")
	if err != nil {
		return nil, err
	}
	prefixes, err := a.perService(all, "--table-prefix", a.where.prefixes, "GOCAP_TABLE_PREFIX")
	if err != nil {
		return nil, err
	}
	for i := range all {
		loc := &all[i]
		loc.schema = schemas[loc.service]
		loc.prefix = cmp.Or(prefixes[loc.service], prefixes[""])
		if kind := address.Detect(loc.address); len(all) == 1 || kind == address.KindPostgres || kind == address.KindMySQL {
			loc.schema = cmp.Or(loc.schema, schemas[""])
		}
	}
	return all, nil
}

// perService reads a setting that is VALUE, for all databases, or NAME=VALUE. The former has the key "".
func (a *app) perService(all []location, flag string, entries []string, variable string) (map[string]string, error) {
	named := all[0].service != ""
	if len(entries) == 0 {
		flag = variable
		entries = []string{a.env.Getenv(variable)}
		if named {
			entries = strings.Fields(entries[0])
		}
	}
	values := map[string]string{}
	for _, entry := range entries {
		switch name, value, found := strings.Cut(entry, "="); {
		case !found || !named:
			values[""] = entry
		case indexOf(all, name) < 0 || value == "":
			return nil, exitf(ExitUsage, "%s must be VALUE or NAME=VALUE, where NAME is one of: %s", flag, serviceNames(all))
		default:
			values[name] = value
		}
	}
	return values, nil
}

func indexOf(all []location, service string) int {
	return slices.IndexFunc(all, func(loc location) bool { return loc.service == service })
}

func serviceNames(all []location) string {
	names := make([]string, len(all))
	for i, loc := range all {
		names[i] = loc.service
	}
	return strings.Join(names, ", ")
}

// selectedLocations applies --service.
func (a *app) selectedLocations() ([]location, error) {
	all, err := a.locations()
	if err != nil || a.where.service == "" {
		return all, err
	}
	switch i := indexOf(all, string(a.where.service)); {
	case i >= 0:
		return all[i : i+1], nil
	case all[0].address == "":
		return nil, errNoDatabase
	case all[0].service == "":
		return nil, exitf(ExitUsage, "--service needs named databases; give each as --db NAME=ADDRESS")
	}
	return nil, exitf(ExitUsage, "--service must be one of: %s", serviceNames(all))
}

// oneLocation is for a command that works on one database.
func (a *app) oneLocation() (location, error) {
	all, err := a.selectedLocations()
	if err != nil {
		return location{}, err
	}
	if len(all) > 1 {
		return location{}, exitf(ExitUsage, "this needs one database; pass --service with one of: %s", serviceNames(all))
	}
	return all[0], nil
}

func (a *app) completeServices(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	all, err := a.locations()
	if err != nil || all[0].service == "" {
		return nil, cobra.ShellCompDirectiveError
	}
	return strings.Split(serviceNames(all), ", "), cobra.ShellCompDirectiveNoFileComp
}
