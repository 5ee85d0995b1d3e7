package cli

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestAnAddressIsNotMistakenForAName(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("env=prod.db", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		"postgres://u:p@h/db?sslmode=disable": "", "a.db?_busy_timeout=1": "", "u:p=q@tcp(h)/db?parseTime=true": "", "./a=b.db": "",
		"host=h dbname=d": "", "dbname=shop": "", "connect_timeout=5 host=h": "", "password=a=b host=h": "", "host=h\nuser=u": "",
		"Server=h;Database=d": "", "Data Source=a.db": "", "DataSource=file:a.db": "", "env=prod.db": "", "env=prod.db?_busy_timeout=1": "",

		"orders=postgres://u:p@h/db?sslmode=disable": "orders", "user=postgres://h/db": "user", "user=sqlite:user.db": "user",
		"orders=host=h connect_timeout=5": "orders", "eu-1=u:p@tcp(h)/db": "eu-1", "订单=my file.db?_busy_timeout=1": "订单",
		"a=mongodb+srv://h/db": "a", "a=Data Source=a.db;Cache=Shared": "a",
	} {
		if name, _ := cutName(text); name != want {
			t.Errorf("%q has the name %q, want %q", text, name, want)
		}
		if entries := splitDatabases(text); len(entries) != 1 || entries[0] != text {
			t.Errorf("%q is split into %q", text, entries)
		}
	}
}

func TestSettingsApplyToAllDatabasesOrToOne(t *testing.T) {
	t.Parallel()
	vars := map[string]string{
		"GOCAP_DB":     "a=a.db b=postgres://h/b\n\n  c=host=h dbname=c\r\nd=mongodb://h/d\n",
		"GOCAP_SCHEMA": "cap c=other", "GOCAP_TABLE_PREFIX": "ignored_",
	}
	a := app{env: Env{Getenv: func(name string) string { return vars[name] }}, where: locationFlags{prefixes: listFlag{"a=x_", "y_"}}}
	all, err := a.locations()
	var got []string
	for _, loc := range all {
		got = append(got, strings.Join([]string{loc.service, loc.address, loc.schema, loc.prefix}, "|"))
	}
	const want = "[a|a.db||x_ b|postgres://h/b|cap|y_ c|host=h dbname=c|other|y_ d|mongodb://h/d||y_]"
	if err != nil || fmt.Sprint(got) != want {
		t.Errorf("got %v, %v; want %s", got, err, want)
	}
}

func FuzzDatabaseList(f *testing.F) {
	f.Add("a=a.db b=postgres://u:p@h/b\nc=host=h dbname=c")
	f.Add("host=h user=u")
	f.Fuzz(func(t *testing.T, text string) {
		a := app{env: Env{Getenv: func(name string) string { return map[string]string{"GOCAP_DB": text}[name] }}}
		all, err := a.locations()
		if err != nil {
			return
		}
		var joined string
		for _, loc := range all {
			if loc.service != "" {
				joined += loc.service + "="
			} else if len(all) > 1 || loc.address != text {
				t.Errorf("an address without a name became %+v", all)
			}
			joined += loc.address
		}
		if len(all) == 0 || strings.Join(strings.Fields(joined), "") != strings.Join(strings.Fields(text), "") {
			t.Errorf("%q became %+v", text, all)
		}
	})
}
