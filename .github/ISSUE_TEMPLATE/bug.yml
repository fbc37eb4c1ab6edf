name: Bug report
description: Patina does not behave as its manual describes.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Do not report a vulnerability here. Use **Report a vulnerability** on the Security tab.
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: Describe what you did, what you expected and what happened.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: Give the output of `patina --version`, the operating system and the installation method.
    validations:
      required: true
  - type: textarea
    id: config
    attributes:
      label: Config and sites
      description: Remove tokens, keys and password hashes first.
      render: text
  - type: textarea
    id: output
    attributes:
      label: Status and logs
      description: Paste the output of `patina status` and the relevant log lines. For a failed request, add `patina explain URL --probe`.
      render: text
