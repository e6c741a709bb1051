//! The routes for authentication, roles, users and tokens.

use coracle_api::CodeV2::{
    AlreadyExists, LastAdmin, NotImplemented, RevisionMismatch, RoleNotFound, TokenNotFound, UserNotFound,
};
use coracle_api::auth::{
    Check, DryRun, Init, LoggedIn, Login, LoginInfo, MeV2 as Me, OwnTokenConfig, PasswordChange,
    RoleConfigV2 as RoleConfig, RoleDeleted, RoleV2 as Role, Rotation, Status, TokenConfig, TokenV2 as Token,
    User, UserConfig,
};
use coracle_api::{Deleted, Page};
use coracle_app::auth::audit::Audit;

use crate::handlers::auth::{inspect, resources, self_service};
use crate::routes::endpoint::{Endpoint, RouteGroup, delete, get, post, put};
use crate::routes::params::{self, ParamSpec};

const REPLACE: ParamSpec = ParamSpec::flag("replace").description(
    "Revoke an existing token with this name. Without this parameter, the request fails if one exists.",
);
const CHECK_PARAMS: &[ParamSpec] = &[
    ParamSpec::text("subject")
        .description("Whose permissions to check: `role:NAME`, `user:NAME` or `token:NAME`.")
        .example("role:team-a")
        .required(),
    ParamSpec::text("rule")
        .description("The permission to check, written as a rule.")
        .example("write locks/deploy")
        .required(),
];
const CONDITIONS: &[ParamSpec] = &[params::IF_MATCH, params::IF_ABSENT];

pub fn group() -> RouteGroup {
    RouteGroup {
        name: "Access",
        description: "Authentication and permissions: roles, users and tokens.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/auth/me", self_service::me).summary("Get the caller's identity and permissions.").with_consistency().responses::<Me>(200),
        post("/v1/auth/login", self_service::login).audited(Audit::Always).summary("Log in with a password to get an access token.")
            .json_required::<Login>().example_body(self_service::LOGIN_EXAMPLE).responses::<LoggedIn>(200).problems(&[NotImplemented]),
        post("/v1/auth/logout", self_service::logout).audited(Audit::Always).summary("Log out by revoking the login's token.").mutating().responses::<Deleted>(200),
        put("/v1/auth/password", self_service::password).audited(Audit::Always).summary("Change the caller's password and revoke its logins.")
            .json_required::<PasswordChange>().example_body(self_service::PASSWORD_EXAMPLE).responses::<User>(200),
        post("/v1/auth/rotate", self_service::rotate).audited(Audit::Always).summary("Replace the secret of the request's token.")
            .description("The token keeps its name, roles and sessions. Its lifetime restarts only if the caller has the rule `write own-token`.")
            .json::<Rotation>().example_body(self_service::ROTATION_EXAMPLE).mutating().responses::<Token>(200).problems(&[AlreadyExists, TokenNotFound, NotImplemented]),
        get("/v1/auth/own-tokens", self_service::tokens).summary("List the tokens that the calling user created for itself.").with_consistency().responses::<Page<Token>>(200),
        put("/v1/auth/own-tokens/{name}", self_service::new_token).audited(Audit::Always).summary("Create a token for the calling user.")
            .description("The request must use the user's password or a login. The token is named `USER.NAME`, and a password change revokes it.")
            .json::<OwnTokenConfig>().example_body(self_service::OWN_TOKEN_EXAMPLE).mutating().responses::<Token>(201).problems(&[AlreadyExists, TokenNotFound, NotImplemented]),
        delete("/v1/auth/own-tokens/{name}", self_service::revoke_token).audited(Audit::Always).summary("Revoke a token that the calling user created for itself.")
            .mutating().responses::<Deleted>(200).problems(&[TokenNotFound, NotImplemented]),
        get("/v1/auth/check", inspect::check).summary("Check whether a role, user or token has a permission.")
            .params(CHECK_PARAMS).with_consistency().responses::<Check>(200).problems(&[RoleNotFound, UserNotFound, TokenNotFound]),
        get("/v1/auth/dry-run", inspect::dry_run).summary("List the clients that this node would have rejected with authentication enabled.")
            .with_consistency().responses::<DryRun>(200),
        get("/v1/auth/status", crate::handlers::auth::status).summary("Check whether authentication is enabled (`closed`).").with_consistency().responses::<Status>(200),
        put("/v1/auth/status", crate::handlers::auth::set_status).audited(Audit::Always).summary("Enable or disable authentication.")
            .json_required::<Status>().example_body(r#"{"closed":false}"#).mutating().responses::<Status>(200).problems(&[LastAdmin, NotImplemented]),
        post("/v1/auth/init", crate::handlers::auth::init).audited(Audit::Always).summary("Enable authentication and create the first admin token.")
            .description("The role and the token are both named `admin`, and replace any existing ones with that name.")
            .json_required::<Init>().mutating().responses::<Token>(201).problems(&[AlreadyExists, NotImplemented]),
        get("/v1/auth/roles", resources::list::<coracle_store::auth::Role>).summary("List roles.").paginated().with_consistency().responses::<Page<Role>>(200),
        get("/v1/auth/roles/{name}", resources::show::<coracle_store::auth::Role>).summary("Get a role.").with_consistency().responses::<Role>(200).problems(&[RoleNotFound]),
        put("/v1/auth/roles/{name}", crate::handlers::auth::set_role).audited(Audit::Always).summary("Create a role, or replace its rules and limits.")
            .params(CONDITIONS).json_required::<RoleConfig>().example_body(crate::handlers::auth::ROLE_EXAMPLE).mutating().responses::<Role>(200).responses::<Role>(201)
            .problems(&[AlreadyExists, RoleNotFound, RevisionMismatch, LastAdmin, NotImplemented]),
        delete("/v1/auth/roles/{name}", crate::handlers::auth::remove_role).audited(Audit::Always).summary("Delete a role and remove it from all users and tokens.")
            .mutating().responses::<RoleDeleted>(200).problems(&[RoleNotFound, LastAdmin, NotImplemented]),
        get("/v1/auth/users", resources::list::<coracle_store::auth::User>).summary("List users.").paginated().with_consistency().responses::<Page<User>>(200),
        get("/v1/auth/users/{name}", resources::show::<coracle_store::auth::User>).summary("Get a user.").with_consistency().responses::<User>(200).problems(&[UserNotFound]),
        get("/v1/auth/users/{name}/logins", inspect::logins).summary("List a user's logins.").with_consistency().responses::<Page<LoginInfo>>(200).problems(&[UserNotFound]),
        put("/v1/auth/users/{name}", crate::handlers::auth::set_user).audited(Audit::Always).summary("Create a user, or change its roles or password.")
            .params(CONDITIONS).json::<UserConfig>().mutating().responses::<User>(200).responses::<User>(201)
            .problems(&[AlreadyExists, UserNotFound, RoleNotFound, RevisionMismatch, LastAdmin, NotImplemented]),
        delete("/v1/auth/users/{name}", resources::remove::<coracle_store::auth::User>).audited(Audit::Always).summary("Delete a user and its tokens.")
            .mutating().responses::<Deleted>(200).problems(&[UserNotFound, LastAdmin, NotImplemented]),
        get("/v1/auth/tokens", resources::list::<coracle_store::auth::AccessToken>).summary("List tokens.").paginated().with_consistency().responses::<Page<Token>>(200),
        get("/v1/auth/tokens/{name}", resources::show::<coracle_store::auth::AccessToken>).summary("Get a token, without its secret.")
            .with_consistency().responses::<Token>(200).problems(&[TokenNotFound]),
        put("/v1/auth/tokens/{name}", crate::handlers::auth::new_token).audited(Audit::Always).summary("Create a token. Only this response contains its secret.")
            .params(&[REPLACE]).json_required::<TokenConfig>().example_body(r#"{"roles":["readers"],"ttl":"30d"}"#).mutating().responses::<Token>(201)
            .problems(&[AlreadyExists, UserNotFound, RoleNotFound, TokenNotFound, LastAdmin, NotImplemented]),
        delete("/v1/auth/tokens/{name}", resources::remove::<coracle_store::auth::AccessToken>).audited(Audit::Always).summary("Revoke a token.")
            .mutating().responses::<Deleted>(200).problems(&[TokenNotFound, LastAdmin, NotImplemented]),
    ]
}
