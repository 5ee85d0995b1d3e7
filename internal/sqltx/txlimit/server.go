package txlimit

import "github.com/capbus/gocap/storage"

// Server is embedded by a storage to describe the way to its database. The zero value means that the database
// runs in this process.
type Server struct{ direct func() bool }

// NewServer describes a database server. direct reports that no pooler is in between; nil means that this is unknown.
func NewServer(direct func() bool) Server {
	if direct == nil {
		direct = func() bool { return false }
	}
	return Server{direct}
}

func (s Server) server() Server { return s }

// ServerOf returns the Server of a storage, or the zero value.
func ServerOf(store storage.Storage) Server {
	if s, ok := storage.As[interface{ server() Server }](store); ok {
		return s.server()
	}
	return Server{}
}

// IsRemote reports whether the database is known to be a server.
func (s Server) IsRemote() bool { return s.direct != nil }

// MayHavePooler reports whether transactions may wait for connections that other processes use too.
func (s Server) MayHavePooler() bool { return s.IsRemote() && !s.direct() }
