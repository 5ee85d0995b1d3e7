package address_test

import (
	"testing"

	"github.com/capbus/gocap/internal/address"
)

func TestWithoutPassword(t *testing.T) {
	t.Parallel()
	for given, want := range map[string]string{ //nolint:gosec // examples
		"postgres://shop:s3cret@db:5432/shop?sslmode=require":        "postgres://shop@db:5432/shop?sslmode=require",
		"postgres://db/shop?password=s3cret&user=shop&sslpassword=x": "postgres://db/shop?user=shop",
		"postgres://shop:s3@cr#et@db/shop":                           "postgres://shop@db/shop",
		"postgres://shop:s3@cr/et@db/shop":                           "",
		`host=db password='s3 \' cret' dbname=shop`:                  "host=db dbname=shop",
		`host=db password = s3\ cret dbname=shop`:                    "host=db dbname=shop",
		"host=db password=s3 cret":                                   "",
		"host=db;password=s3cret":                                    "",
		"shop:s3@c/r:et@tcp(db:3306)/shop?tls=true":                  "shop@tcp(db:3306)/shop?tls=true",
		"mysql://shop:s3cret@tcp(db)/shop":                           "shop@tcp(db)/shop",
		"mysql://shop:s3cret@db/shop":                                "mysql://shop@db/shop",
		"mongodb://shop:s3cret@a,b/shop?replicaSet=rs&tlsCertificateKeyFilePassword=x&authMechanismProperties=AWS_SESSION_TOKEN:x": "mongodb://shop@a,b/shop?replicaSet=rs",
		"data/shop.db":                        "data/shop.db",
		"file:shop.db?_auth_pass=x&mode=ro":   "file:shop.db?mode=ro",
		"Data Source=shop.db;Password=s3cret": "",
		"shop:s3cret@db":                      "",
	} {
		if got, ok := address.WithoutPassword(given); got != want || ok != (want != "") {
			t.Errorf("%s gives %q, %t, want %q", given, got, ok, want)
		}
	}
}
