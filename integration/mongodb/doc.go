// Package mongodb tests publishing and handling on MongoDB through the public API.
package mongodb
