"""One seeded plan, one world of whole daemons, and several judges. See README.md."""
