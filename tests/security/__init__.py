"""TLS, logins, Kerberos, tokens, ACLs and quotas."""
