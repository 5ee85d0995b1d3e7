package wire

import (
	"errors"
	"fmt"
	"reflect"
)

type validator interface{ Validate() error }

// Validate calls the Validate method of a message, if it or a pointer to it has one.
func Validate(msg any) (err error) {
	if msg == nil {
		return nil
	}
	value := reflect.ValueOf(msg)
	v, ok := msg.(validator)
	switch {
	case ok && value.Kind() == reflect.Pointer && value.IsNil():
		return errors.New("the message is null")
	case !ok && !reflect.PointerTo(value.Type()).Implements(reflect.TypeFor[validator]()):
		return nil
	case !ok:
		pointer := reflect.New(value.Type())
		pointer.Elem().Set(value)
		v = pointer.Interface().(validator)
	}
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("its Validate method panicked: %v", p)
		}
	}()
	return v.Validate()
}
