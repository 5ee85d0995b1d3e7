// Package gormdsn reads the DSN of a gorm dialector without importing its driver.
package gormdsn

import "reflect"

// Database returns the database in the DSN of gorm's MySQL dialector; otherwise it is empty.
func Database(dialector any) string {
	v := reflect.ValueOf(dialector)
	for _, name := range []string{"Config", "DSNConfig", "DBName"} {
		if v = reflect.Indirect(v); v.Kind() != reflect.Struct {
			return ""
		}
		field, ok := v.Type().FieldByName(name)
		if !ok {
			return ""
		}
		v, _ = v.FieldByIndexErr(field.Index) // invalid behind a nil pointer
	}
	if v.Kind() != reflect.String {
		return ""
	}
	return v.String()
}
