package gormstore

import (
	"math"
	"strconv"
	"strings"

	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// columnType is a SQL type. The types of a family differ only in how much they hold.
type columnType struct {
	family string
	size   int // comparable within the family
}

// parseType reads a type such as "bigint" or "VARBINARY(20)".
func parseType(text string) columnType {
	name, rest, _ := strings.Cut(strings.ToLower(text), "(")
	size, err := strconv.Atoi(strings.TrimSuffix(rest, ")"))
	if err != nil {
		size = math.MaxInt
	}
	switch name {
	case "smallint", "int2":
		return columnType{"integer", 2}
	case "int", "integer", "int4":
		return columnType{"integer", 4}
	case "bigint", "int8":
		return columnType{"integer", 8}
	case "tinyblob":
		return columnType{"blob", 1}
	case "blob":
		return columnType{"blob", 2}
	case "mediumblob":
		return columnType{"blob", 3}
	case "longblob":
		return columnType{"blob", 4}
	case "bool":
		return columnType{"boolean", size}
	case "varchar":
		return columnType{"text", size}
	case "timestamptz":
		return columnType{name, min(size, 6)} // fractional digits
	}
	return columnType{name, size}
}

// longestText is what a text column must hold. The sizes are those of the MySQL tables.
func longestText(column string) int {
	switch column {
	case "version", "box":
		return 20
	case "last_error":
		return 4096
	}
	return dialect.MaxName
}
