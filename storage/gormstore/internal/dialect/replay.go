package dialect

import "github.com/capbus/gocap/storage"

// Headers selects the id and the headers of rows.
func (o OperatorSQL) Headers(ids []storage.ID) Query {
	return o.Query(`SELECT ` + o.IDBytes() + `, headers FROM ` + o.From(ByID) + ` WHERE ` + o.IDIn(ids))
}

// SetHeaders replaces the headers of a row.
func (o OperatorSQL) SetHeaders(id storage.ID, headers []byte) Query {
	return o.Query(UpdateOrDelete(o.From(ByID), o.AssignHeaders(headers), o.IDIn([]storage.ID{id})))
}

// SetBody replaces the body of a row. SetHeaders must follow, because it also corrects a stored size.
func (o OperatorSQL) SetBody(id storage.ID, body []byte) Query {
	return o.Query(UpdateOrDelete(o.From(ByID), `body = `+o.Add(NotNull(body), "bytea"), o.IDIn([]storage.ID{id})))
}
