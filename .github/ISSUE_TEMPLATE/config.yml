contact_links:
  - name: Security vulnerability
    url: https://github.com/muster-dev/muster/security/advisories/new
    about: Report vulnerabilities privately, not in an issue.
